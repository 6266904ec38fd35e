//! Tests that memory allocations grow only linearly with the size of these inputs: Compose files, the files that a
//! deploy uploads, Dockerfiles, and request bodies of Docker's API.

use std::collections::BTreeMap;

use serde_json::json;
use skep_api::body::Body as _;
use skep_api::service::ServiceSpec;
use skep_compose::{MemoryFiles, Options, limits};
use skep_model::containers::shipped::{FileTree, MAX_TREE_BYTES};

use super::{assert_linear, assert_linear_in_bytes, list, named, nested};

const MAX_SHIPPED_ENTRIES: usize = 20_000;
const MAX_DEPLOY_ENTRIES: usize = 50_000;
const MAX_MOUNTS: usize = 5000;
const MAX_DOCKERFILE_BYTES: usize = 16 << 20;
const MAX_LINE_BYTES: usize = 65_535;
const MAX_WORD_BYTES: usize = 1 << 20;
const MAX_STAGES: usize = 100;
const MAX_JSON_BYTES: usize = 9 << 20;
const MAX_JSON_VALUES: usize = 320_000;
/// The decoder refuses the 128th.
const MAX_JSON_LEVELS: usize = 127;
const MAX_JSON_OBJECTS: usize = 50_000;

fn project(compose: &serde_json::Value) -> MemoryFiles {
    MemoryFiles::new().with_file("/shop/compose.yaml", compose.to_string())
}

fn options() -> Options {
    Options { working_directory: "/shop".to_owned(), ..Options::default() }
}

#[expect(clippy::needless_pass_by_value, reason = "the work owns its input")]
fn load(files: MemoryFiles) {
    skep_compose::load(&files, &options()).expect("the project is valid");
}

/// As the client does it, and then the manager.
#[expect(clippy::needless_pass_by_value, reason = "the work owns its input")]
fn translate(files: MemoryFiles) {
    let request = skep_translate::Request { options: options(), ..Default::default() };
    let (bundle, _) = skep_translate::collect(&files, &request).expect("the project is valid");
    skep_translate::translate(&bundle, None).expect("the bundle is valid");
}

#[test]
fn values_of_a_project() {
    let environment =
        |count| json!({"services": {"web": {"image": "app", "environment": named("V", count, |_| json!(1))}}});
    assert_linear(limits::VALUES / 4, |count| project(&environment(count)), load);
}

#[test]
fn env_files_of_a_project() {
    let input = |count| {
        let names = list(count, |number| json!(format!("{number}.env")));
        let files = project(&json!({"services": {"web": {"image": "app", "env_file": names}}}));
        (0..count).fold(files, |files, number| files.with_file(&format!("/shop/{number}.env"), format!("V{number}=1")))
    };
    assert_linear(limits::FILES - 2, input, load);
}

#[test]
fn included_files_of_a_project() {
    let input = |count| {
        let files = project(&json!({"include": list(count, |number| json!(format!("{number}.yaml")))}));
        (0..count).fold(files, |files, number| {
            files.with_file(&format!("/shop/{number}.yaml"), format!("services: {{s{number}: {{image: app}}}}"))
        })
    };
    assert_linear(limits::FILES / 2 - 2, input, load);
}

#[test]
fn entries_of_a_shipped_folder() {
    let input = |count| {
        let files = project(&json!({"services": {"web": {"image": "app", "volumes": ["./site:/site:ro"]}}}));
        (1..count).fold(files, |files, number| files.with_file(&format!("/shop/site/{number}.html"), "page"))
    };
    assert_linear(MAX_SHIPPED_ENTRIES, input, translate);
}

#[test]
fn mounts_of_shipped_files() {
    let input = |count| {
        let mounts = list(count, |number| json!(format!("./{number}.conf:/etc/{number}.conf:ro")));
        let files = project(&json!({"services": {"web": {"image": "app", "volumes": mounts}}}));
        (0..count).fold(files, |files, number| files.with_file(&format!("/shop/{number}.conf"), number.to_string()))
    };
    assert_linear(MAX_MOUNTS, input, translate);
}

/// Each becomes a volume.
#[test]
fn mounts_of_writable_folders() {
    let input = |count| {
        let mounts = list(count, |number| json!(format!("./data{number}:/data{number}")));
        project(&json!({"services": {"web": {"image": "app", "volumes": mounts}}}))
    };
    assert_linear(MAX_MOUNTS, input, translate);
}

#[test]
fn entries_of_a_deploy() {
    let input = |count| {
        let mounts = list(3, |folder| json!(format!("./{folder}:/{folder}:ro")));
        let files = project(&json!({"services": {"web": {"image": "app", "volumes": mounts}}}));
        // The project's folder, the Compose file and the three mounted folders are entries, too.
        (5..count).fold(files, |files, number| files.with_file(&format!("/shop/{}/{number}", number % 3), ""))
    };
    assert_linear(MAX_DEPLOY_ENTRIES, input, translate);
}

#[test]
fn bytes_of_a_shipped_file() {
    let compose = json!({"services": {"web": {"image": "app", "volumes": ["./large:/large:ro"]}}});
    let input = |bytes| project(&compose).with_file("/shop/large", "x".repeat(bytes));
    let header = FileTree::file(0o644, Vec::new()).unwrap().encode().len();
    assert_linear_in_bytes(MAX_TREE_BYTES - header, input, translate);
}

#[expect(clippy::needless_pass_by_value, reason = "the work owns its input")]
fn plan_build(dockerfile: String) {
    let file = skep_build::text::parse(&dockerfile).expect("the text is valid");
    let options = skep_build::plan::Options { host_platform: "linux/amd64".into(), ..Default::default() };
    skep_build::plan::plan(&file, &options, &BTreeMap::new()).expect("the Dockerfile is valid");
}

#[test]
fn stages_in_a_chain() {
    let stage = |number: usize| format!("FROM scratch AS s{number}\nCOPY --from=s{} /a /a\n", number - 1);
    let input =
        move |count| String::from("FROM scratch AS s0\nCOPY a /a\n") + &String::from_iter((1..count).map(stage));
    // The stack of the daemon's threads.
    let thread = std::thread::Builder::new().stack_size(8 << 20);
    thread.spawn(move || assert_linear(MAX_STAGES, input, plan_build)).unwrap().join().unwrap();
}

#[test]
fn instructions_of_a_dockerfile() {
    for instruction in ["RUN echo {}", "ENV V{}=1", "LABEL l{}=1", "ARG A{}=1"] {
        let line = |number: usize| instruction.replace("{}", &number.to_string()) + "\n";
        assert_linear(
            2000,
            |count| String::from("FROM scratch\n") + &String::from_iter((0..count).map(line)),
            plan_build,
        );
    }
}

#[test]
fn bytes_of_a_dockerfile() {
    let input = |bytes: usize| {
        let (start, end) = ("FROM scratch\nCOPY <<'END' /a\n", "\nEND\n");
        let lines = ("x".repeat(1023) + "\n").repeat(bytes.div_ceil(1024));
        [start, &lines[..bytes - start.len() - end.len()], end].concat()
    };
    assert_linear_in_bytes(MAX_DOCKERFILE_BYTES, input, plan_build);
}

#[test]
fn bytes_of_a_line_in_a_dockerfile() {
    for (start, piece) in [("RUN", " a"), ("ENV a=", "x"), ("ENV a=", "$b"), ("LABEL", " a=1")] {
        let input =
            |bytes: usize| format!("FROM scratch\n{start}{}\n", piece.repeat((bytes - start.len()) / piece.len()));
        assert_linear_in_bytes(MAX_LINE_BYTES, input, plan_build);
    }
}

#[test]
fn bytes_of_an_expanded_word() {
    let input =
        |bytes: usize| format!("FROM scratch\nENV a={}\nENV b={}\n", "x".repeat(1024), "$a".repeat(bytes / 1024));
    assert_linear_in_bytes(MAX_WORD_BYTES, input, plan_build);
}

#[expect(clippy::needless_pass_by_value, reason = "the work owns its input")]
fn decode(body: String) {
    ServiceSpec::decode(body.as_bytes()).expect("the body is valid");
}

#[test]
fn bytes_of_a_body() {
    let (start, escape, end) = (r#"{"Labels":{"abc":""#, r"\u0001", r#""}}"#);
    let input = |bytes: usize| [start, &escape.repeat((bytes - start.len() - end.len()) / escape.len()), end].concat();
    assert_linear_in_bytes(MAX_JSON_BYTES, input, decode);
}

#[test]
fn values_of_a_body() {
    let input = |count| {
        let words = vec![r#""a""#; count - 3].join(",");
        [r#"{"TaskTemplate":{"ContainerSpec":{"Args":["#, &words, "]}}}"].concat()
    };
    assert_linear(MAX_JSON_VALUES, input, decode);
}

#[test]
fn levels_of_a_body() {
    assert_linear(MAX_JSON_LEVELS, nested, decode);
    assert!(ServiceSpec::decode(nested(MAX_JSON_LEVELS + 1).as_bytes()).is_err());
}

#[test]
fn objects_in_the_body_of_a_service() {
    let input = |count| {
        let mounts = list(
            count,
            |number| json!({"Type": "volume", "Source": format!("v{number}"), "Target": format!("/{number}")}),
        );
        json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "app", "Mounts": mounts}}}).to_string()
    };
    assert_linear(MAX_JSON_OBJECTS - 3, input, decode);
}
