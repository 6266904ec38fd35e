//! Cases in which the loader differs from Docker Compose on purpose. docs/reference/compose.md sums them up.

use serde_json::json;

use crate::memory::{assert_has, load, refusal, service};

#[test]
fn values_that_compose_loses_are_kept() {
    assert_eq!(service("    labels: {x-a: b}")["labels"], json!({"x-a": "b"}));
    assert_eq!(service("    mem_limit: 1e3")["mem_limit"], "1000");
    assert_eq!(service("    build: ''")["build"]["context"], "/p");
}

#[test]
fn values_that_compose_misreads_are_refused() {
    assert_has(&refusal("    mem_limit: 1.5"), "not a fraction");
    assert_has(&refusal("    blkio_config: {weight: 70000}"), "use 0 to 65535");
    assert_has(&refusal("include: [{path: a.yaml, env-file: e}]"), "did you mean env_file?");
}

#[test]
fn a_port_is_one_port_whether_it_is_a_number_or_a_text() {
    assert_eq!(service("    ports: [{target: 80, published: 80}, '80:80']")["ports"].as_array().unwrap().len(), 1);
}

#[test]
fn valid_files_on_which_compose_fails_are_loaded() {
    assert_eq!(service("    build: {ssh: [key=./id]}")["build"]["ssh"], json!(["key=/p/id"]));
    load("    pid: null");
    let project = load(
        "include: [d/i.yaml]\n--- d/i.yaml\n    configs: [c]\nconfigs: {c: {environment: C}}\n--- d/.env\nC=inner",
    );
    assert_eq!(project.root.find(&["configs", "c", "content"]).unwrap().as_str(), Some("inner"));
}

#[test]
fn remote_files_and_binary_values_are_refused() {
    assert_has(&refusal("include: ['oci://registry.example/app']"), "put a copy into the project");
    assert_has(&refusal("    user: !!binary aGk="), "!!binary is not supported");
}
