//! Tests of how YAML values are read, and of the syntax of single keys.

use std::time::Duration;

use serde_json::json;
use skep_compose::{MemoryFiles, Options};

use crate::memory::{assert_has, load, refusal, service, warnings};

#[test]
fn words_of_yaml_1_1_stay_texts_in_the_environment() {
    let found = service("    environment: {A: yes, B: on, C: 22:22, D: True}");
    assert_eq!(found["environment"], json!({"A": "yes", "B": "on", "C": "22:22", "D": "true"}));
}

#[test]
fn numbers_and_dates_are_respelled_as_compose_does_with_a_warning() {
    for (written, read) in [
        ("017", "15"),
        ("0x1F", "31"),
        ("08", "8"),
        ("1_000", "1000"),
        ("1.10", "1.1"),
        ("1e3", "1000"),
        ("10000000.0", "1e+07"),
        ("2001-12-14", "2001-12-14 00:00:00 +0000 UTC"),
    ] {
        let text = format!("    environment: {{A: {written}}}");
        assert_eq!(service(&text)["environment"]["A"], read);
        assert_has(&warnings(&load(&text)), &format!("compose.yaml:4:22: YAML reads this value as {read}:"));
    }
    assert_eq!(warnings(&load("    environment: {A: 17, B: 1.5, C: '017'}\n    cpus: 0.50")), "");
}

#[test]
fn the_key_decides_the_type_after_interpolation() {
    let found = service("    restart: no\n    privileged: yes\n    init: \"${I:-on}\"\n    scale: ${N:-2}");
    assert_eq!(
        [&found["restart"], &found["privileged"], &found["init"], &found["scale"]],
        [&json!("no"), &json!(true), &json!(true), &json!(2)]
    );
}

#[test]
fn a_mode_without_a_zero_or_quotes_is_decimal() {
    for (written, mode, is_warned) in [("0440", 0o440, false), ("'440'", 0o440, false), ("440", 0o670, true)] {
        let project = load(&format!("    configs: [{{source: c, mode: {written}}}]\nconfigs: {{c: {{content: a}}}}"));
        let config = &project.root.find(&["services", "a", "configs"]).unwrap().items()[0];
        assert_eq!(config.get("mode").unwrap().as_mode(), Some(mode));
        assert_eq!(warnings(&project).contains("write 0440"), is_warned);
    }
}

#[test]
fn merge_keys_take_the_first_and_go_one_level_deep() {
    let found = service(
        "x-a: &a {image: a, environment: {A: a}}\nx-b: &b {image: b, user: b}\n\
         services: {a: {<<: [*a, *b], environment: {B: own}}}",
    );
    assert_eq!([&found["image"], &found["user"]], ["a", "b"]);
    assert_eq!(found["environment"], json!({"B": "own"}));
}

#[test]
fn a_key_may_not_come_twice() {
    assert_has(&refusal("    image: y"), "compose.yaml:4:5: the key \"image\" is already defined at line 3");
    assert_has(&refusal("    <<: {user: u}\n    <<: {tty: true}"), "write <<: [*first, *second]");
}

#[test]
fn documents_are_merged_and_may_be_indented_too_little() {
    let found = service("    command: [\n    a,\n  b\n    ]\n---\nservices:\n  a:\n    user: \"x\n  y\"");
    assert_eq!([&found["command"], &found["user"]], [&json!(["a", "b"]), &json!("x y")]);
}

#[test]
fn files_give_the_same_project_however_they_were_saved() {
    const COMPOSE: &str = "services:\n  a:\n    image: $I\n    user: |\n      é\n      😀\n";
    let load_saved = |save: &dyn Fn(&str) -> Vec<u8>| {
        let files = MemoryFiles::new()
            .with_file("/p/compose.yaml", save(COMPOSE))
            .with_file("/p/.env", save("# images\nI=ä\n"));
        skep_compose::load(&files, &Options::in_folder("/p")).map(|project| project.root)
    };
    let plain = load_saved(&|text| text.into()).unwrap();
    assert_eq!(plain.find(&["services", "a", "image"]).unwrap().as_str(), Some("ä"));
    for mark in ["", "\u{feff}"] {
        for line_end in ["\n", "\r\n", "\r"] {
            let text = |text: &str| format!("{mark}{}", text.replace('\n', line_end));
            assert_eq!(load_saved(&|plain| text(plain).into()).unwrap(), plain);
            for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                assert_eq!(load_saved(&|plain| text(plain).encode_utf16().flat_map(bytes).collect()).unwrap(), plain);
            }
        }
    }
    let latin_1 = load_saved(&|text| text.chars().map(|character| character as u8).collect());
    assert_has(&latin_1.unwrap_err().to_string(), "compose.yaml:5:7: the file is not valid UTF-8");
}

#[test]
fn a_command_is_split_into_words_and_cut_off_at_an_operator() {
    let text = "    command: a \"b c\" e\\ f && d\n    entrypoint: \"\"\n    healthcheck: {test: a || b}";
    let found = service(text);
    assert_eq!(found["command"], json!(["a", "b c", "e f"]));
    assert_eq!(found["entrypoint"], json!([]));
    assert_eq!(found["healthcheck"]["test"], json!(["CMD-SHELL", "a || b"]));
    assert_has(&warnings(&load(text)), "compose.yaml:4:14: no shell runs this command");
}

#[test]
fn ports_may_be_ranges_and_have_addresses() {
    let found = service("    ports: ['100-102:100', '90-91:90-91/udp', '127.0.0.1::82', '[::1]:81:81']");
    let expected = json!([
        {"mode": "ingress", "target": 100, "published": "100-102", "protocol": "tcp"},
        {"mode": "ingress", "target": 90, "published": "90", "protocol": "udp"},
        {"mode": "ingress", "target": 91, "published": "91", "protocol": "udp"},
        {"mode": "ingress", "target": 82, "host_ip": "127.0.0.1", "protocol": "tcp"},
        {"mode": "ingress", "target": 81, "published": "81", "host_ip": "::1", "protocol": "tcp"},
    ]);
    assert_eq!(found["ports"], expected);
}

#[test]
fn a_volume_of_one_letter_is_a_windows_drive() {
    let text = "    volumes: ['d:/d']\nvolumes: {d: {}}";
    assert_eq!(service(text)["volumes"], json!([{"type": "volume", "target": "d:/d", "volume": {}}]));
    assert_has(&warnings(&load(text)), "give a volume a longer name");
}

#[test]
fn sizes_and_durations_are_read_from_the_tree() {
    let project = load("    shm_size: 1.5gb\n    stop_grace_period: 1d90s\n    cpus: '.1'");
    let service = project.root.find(&["services", "a"]).unwrap();
    assert_eq!(service.get("shm_size").unwrap().as_int(), Some(3 << 29));
    assert_eq!(service.text("stop_grace_period"), Some("24h1m30s"));
    assert_eq!(service.get("stop_grace_period").unwrap().as_duration(), Some(Duration::from_secs(86_490)));
    assert_eq!(service.get("cpus").unwrap().as_float(), Some(0.1));
}

#[test]
fn a_path_remembers_that_it_was_relative() {
    let project = load(
        "    volumes: ['../up:/a', '/p/b:/b', '~/c:/c']\n    extends: {file: d/b.yaml, service: b}\n\
                        --- d/b.yaml\nservices: {b: {volumes: ['./e:/e']}}",
    );
    let mounts = project.root.find(&["services", "a", "volumes"]).unwrap().items();
    let sources = mounts.iter().map(|mount| mount.get("source").unwrap());
    let found: Vec<_> = sources.map(|source| (source.as_str().unwrap(), source.was_relative)).collect();
    assert_eq!(found, [("/p/d/e", true), ("/up", true), ("/p/b", false), ("/home/u/c", false)]);
}

#[test]
fn the_list_of_keys_has_the_long_forms_and_nothing_that_the_load_carries_out() {
    let keys = skep_compose::schema::keys();
    for key in
        ["services.*.ports.[].target", "services.*.pre_start.[].per_replica", "services.*.dns", "volumes.*.external"]
    {
        assert!(keys.iter().any(|known| known == key), "{key}");
    }
    assert!(!keys.iter().any(|key| key.contains("extends") || key.contains("env_file")));
}
