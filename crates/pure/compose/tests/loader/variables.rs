//! Tests of variable interpolation and env files.

use serde_json::json;
use skep_compose::{MemoryFiles, Options};

use crate::case::SERVICE_A;
use crate::memory::{assert_has, json, load, refusal, service, try_load, warnings};

/// Returns the result of a template, in which `E` is empty and `S` is set.
fn substituted(template: &str) -> String {
    let project = load(&format!("    user: '<{template}>'\n--- .env\nE=\nS=s"));
    let user = project.root.find(&["services", "a", "user"]).unwrap().as_str().unwrap();
    user[1..user.len() - 1].to_owned()
}

#[test]
fn a_variable_goes_into_values_only_and_adds_no_yaml() {
    let found = service("    environment: {A: $Y, $Y: key}\n--- .env\nY=\"a: [b\"");
    assert_eq!(found["environment"], json!({"A": "a: [b", "$$Y": "key"}));
}

#[test]
fn a_required_variable_is_required_in_extensions_and_disabled_services_too() {
    assert_has(
        &refusal("    user: u\nx-a: ${N:?need it}"),
        "compose.yaml:5:6: required variable N is missing a value: need it",
    );
    assert_has(&refusal("    user: ${N?}\n    profiles: [p]"), "required variable N");
}

#[test]
fn a_colon_counts_an_empty_variable_as_unset() {
    assert_eq!(["${E-d}", "${E:-d}", "${E+p}", "${E:+p}"].map(substituted), ["", "d", "p", ""]);
}

#[test]
fn defaults_nest_and_the_unused_side_is_not_evaluated() {
    let templates = ["${U:-${V:-z}}", "${U:-{\"k\":1}}", "${S:-${U:?no}}", "${U:-a}-${U:-b}"];
    assert_eq!(templates.map(substituted), ["z", "{\"k\":1}", "s", "a-b"]);
}

#[test]
fn a_dollar_without_a_name_stays_and_an_unknown_operator_is_refused() {
    assert_eq!(substituted("$1 $ $$S a$"), "$1 $ $S a$");
    assert_has(&refusal("    user: ${A/b/c}"), "invalid interpolation format");
}

#[test]
fn env_files_have_exports_colons_comments_and_quotes() {
    let found = service(
        "    env_file: e\n--- e\nexport A=1\nB: 2\nC=a#b\nD=a #b\n\
         E=\"x\\ny $A\"\nF='$A\\n'\nG=$A-${B}\nH=\"l1\nl2\" # c\nU",
    );
    let expected =
        json!({"A": "1", "B": "2", "C": "a#b", "D": "a", "E": "x\ny 1", "F": "$$A\\n", "G": "1-2", "H": "l1\nl2"});
    assert_eq!(found["environment"], expected);
}

#[test]
fn a_damaged_password_hash_is_warned_of_and_the_raw_format_keeps_it() {
    let file = "\n--- e\n\nL=$2y$10$abc.d";
    let project = load(&format!("    env_file: e{file}"));
    assert_eq!(json(&project)["services"]["a"]["environment"]["L"], "$$2y$$10.d");
    assert_has(&warnings(&project), "e:2:1: the value names a variable that is not set");
    assert!(!warnings(&project).contains("abc"));
    assert_eq!(
        service(&format!("    env_file: [{{path: e, format: raw}}]{file}"))["environment"]["L"],
        "$$2y$$10$$abc.d"
    );
}

#[test]
fn the_environment_wins_over_the_last_env_file_even_with_a_bare_name() {
    let text = "    env_file: [e, f]\n    environment: [A=own, B, C, S]\n\
                --- e\nA=e\nB=e\nC=e\nE=e\n--- f\nE=f\n--- .env\nB=dot\nS=dot\nZ=dot";
    let found = json(&try_load("S=shell", text).unwrap());
    assert_eq!(
        found["services"]["a"]["environment"],
        json!({"A": "own", "B": "dot", "C": null, "E": "f", "S": "shell"})
    );
}

#[test]
fn values_of_variables_and_env_files_are_marked_private() {
    let project = load(
        "    environment: [SET=$S, 'DEFAULT=${U:-d}', PLAIN=p, S]\n    env_file: e\n    command: a $S\n    \
         secrets: [s]\nsecrets: {s: {environment: S}}\n--- e\nFILE=f\n--- .env\nS=s\n\
         --- compose.override.yaml\n    environment: {LATER: $S}",
    );
    let service = project.root.find(&["services", "a"]).unwrap();
    let private: Vec<&str> =
        service.map("environment").filter(|(_, value)| value.is_private).map(|(name, _)| name).collect();
    assert_eq!(private, ["FILE", "LATER", "S", "SET"]);
    assert!(service.list("command")[1].is_private);
    let content = project.root.find(&["secrets", "s", "content"]).unwrap();
    assert_eq!((content.as_str(), content.is_private), (Some("s"), true));
    assert_eq!(json(&project)["secrets"]["s"], json!({"name": "p_s", "environment": "S"}));
}

#[test]
fn an_env_file_that_is_not_utf_8_is_read_with_a_warning() {
    let files = MemoryFiles::new().with_file("/p/compose.yaml", SERVICE_A).with_file("/p/.env", b"A=1\nB=caf\xe9");
    let project = skep_compose::load(&files, &Options::in_folder("/p")).unwrap();
    assert_has(&warnings(&project), ".env:2:6: the file is not valid UTF-8");
}

#[test]
fn env_files_can_be_read_without_a_project() {
    let files = MemoryFiles::new().with_file("/a", "A=1\nB=1").with_file("/b", "B=$A$S").with_variable("S", "s");
    let variables = skep_compose::load_variables(&files, &["/a".to_owned(), "/b".to_owned()]).unwrap();
    assert_eq!(json!(variables), json!({"A": "1", "B": "1s"}));
}
