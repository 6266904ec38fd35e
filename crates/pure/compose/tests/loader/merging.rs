//! Tests of merging: override files, `extends`, `include`, and implicit dependencies between services.

use serde_json::{Value, json};

use crate::memory::{assert_has, json, load, refusal, service, try_load};

/// Returns the value of `key` after an override file.
fn merged(key: &str, base: &str, over: &str) -> Value {
    let resources = "secrets: {s: {file: s}, t: {file: t}}";
    service(&format!("    {key}: {base}\n{resources}\n--- compose.override.yaml\n    {key}: {over}"))[key].take()
}

fn column(list: &Value, key: &str) -> Vec<Value> {
    list.as_array().unwrap().iter().map(|item| item[key].clone()).collect()
}

#[test]
fn commands_and_the_logging_of_another_driver_are_replaced() {
    assert_eq!(merged("command", "[a]", "[b]"), json!(["b"]));
    assert_eq!(merged("entrypoint", "[a]", "b c"), json!(["b", "c"]));
    assert_eq!(merged("healthcheck", "{test: [CMD, a]}", "{test: [CMD, b]}"), json!({"test": ["CMD", "b"]}));
    assert_eq!(merged("logging", "{driver: x, options: {a: b}}", "{driver: y}"), json!({"driver": "y"}));
    assert_eq!(merged("logging", "{driver: x}", "{options: {a: b}}"), json!({"driver": "x", "options": {"a": "b"}}));
}

#[test]
fn lists_are_appended_without_duplicates() {
    assert_eq!(column(&merged("ports", "['80:80']", "['81:80', '80:80']"), "published"), ["80", "81"]);
    assert_eq!(merged("dns", "1.1.1.1", "[8.8.8.8, 1.1.1.1]"), json!(["1.1.1.1", "8.8.8.8"]));
}

#[test]
fn mounts_merge_by_target_and_variables_by_key() {
    assert_eq!(column(&merged("volumes", "['/a:/d', '/c:/e']", "['/b:/d']"), "source"), ["/b", "/c"]);
    assert_eq!(column(&merged("devices", "['/a:/d']", "['/b:/d']"), "source"), ["/b"]);
    assert_eq!(column(&merged("secrets", "[s]", "[{source: t, target: /run/secrets/s}]"), "source"), ["t"]);
    assert_eq!(merged("environment", "[A=1, B=1]", "{A: 2}"), json!({"A": "2", "B": "1"}));
    assert_eq!(merged("labels", "{a: 1, b: 1}", "[a=2]"), json!({"a": "2", "b": "1"}));
}

#[test]
fn null_changes_nothing_reset_removes_and_override_replaces() {
    assert_eq!(merged("user", "u", "null"), "u");
    assert_eq!(merged("labels", "{a: b}", "!reset {}"), Value::Null);
    assert_eq!(merged("environment", "{A: a, B: b}", "{B: !reset null}"), json!({"A": "a"}));
    assert_eq!(merged("environment", "[A=a, B=b]", "{B: !reset null}"), json!({"A": "a", "B": "b"}));
    assert_eq!(merged("cap_add", "[A]", "!override [B]"), json!(["B"]));
}

#[test]
fn extended_and_included_files_keep_their_folder_and_an_included_one_has_its_own_variables() {
    let found = json(&load(
        "include: [sub/i.yaml]\nservices:\n  a: {extends: {file: sub/b.yaml, service: b}}\n  i: {user: outer}\n\
         --- sub/b.yaml\nservices: {b: {image: x$V$W, build: .}}\n\
         --- sub/i.yaml\nservices: {i: {image: x$V$W, build: ., user: inner}}\n\
         --- sub/.env\nV=sub\nW=sub\n--- .env\nV=top",
    ));
    let (extending, included) = (&found["services"]["a"], &found["services"]["i"]);
    assert_eq!([&extending["image"], &extending["build"]["context"]], ["xtop", "/p/sub"]);
    assert_eq!([&included["image"], &included["build"]["context"], &included["user"]], ["xtopsub", "/p/sub", "outer"]);
}

#[test]
fn a_merged_value_keeps_the_position_in_its_own_file() {
    let project =
        load("    environment: [A=1]\n    ports: ['80:80']\n--- compose.override.yaml\n    environment:\n      B: 2");
    let service = project.root.find(&["services", "a"]).unwrap();
    assert_eq!(service.find(&["environment", "A"]).unwrap().at.to_string(), "compose.yaml:4:19");
    assert_eq!(service.find(&["environment", "B"]).unwrap().at.to_string(), "compose.override.yaml:5:10");
    assert_eq!(service.list("ports")[0].get("published").unwrap().at.to_string(), "compose.yaml:5:13");
    assert_eq!(service.get("ports").unwrap().key_position().to_string(), "compose.yaml:5:5");
}

#[test]
fn links_and_shared_namespaces_and_volumes_are_dependencies() {
    let others = "  b: {image: x}\n  c: {image: x}\n  d: {image: x}";
    let found =
        service(&format!("    network_mode: service:b\n    volumes_from: ['c:ro']\n    links: ['d:e']\n{others}"));
    let restarts = json!({"condition": "service_started", "restart": true, "required": true});
    let expected = json!({"b": restarts, "c": {"condition": "service_started", "required": true}, "d": restarts});
    assert_eq!(found["depends_on"], expected);
}

#[test]
fn a_cycle_and_a_dependency_in_an_inactive_profile_are_refused() {
    assert_has(&refusal("    depends_on: [b]\n  b: {image: x, links: [a]}"), "dependency cycle detected: a -> b -> a");
    let text = "    depends_on: [b]\n  b: {image: x, profiles: [p]}";
    assert_has(&refusal(text), "compose.yaml:4:18: service \"a\" depends on \"b\", which no active profile enables");
    assert!(try_load("--profile p", text).is_ok());
}

#[test]
fn resources_that_no_enabled_service_uses_are_left_out() {
    let project = load(
        "    volumes: ['used:/a']\n  b: {image: x, profiles: [p], volumes: ['idle:/a']}\nvolumes: {used: , idle: }",
    );
    assert_eq!(json(&project)["volumes"], json!({"used": {"name": "p_used"}}));
    assert_eq!(project.disabled_services, ["b"]);
}
