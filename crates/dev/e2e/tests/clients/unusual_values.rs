//! Tests that skep accepts the unusual query parameters and paths that dockerd accepts. Unusual request bodies are in
//! `variations.txt`.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use serde_json::{Value, json};
use skep_e2e::{Lab, SOON, eventually};

#[test]
fn unusual_queries_and_paths_are_taken_as_by_dockerd() {
    let lab = Lab::swarm(1, 0);
    lab.give_busybox();
    lab.docker(1, "run --name web busybox echo hello").ok();
    words_have_any_case(&lab);
    times_have_any_form_and_year(&lab);
    names_are_regular_expressions(&lab);
    a_query_may_repeat_a_large_body(&lab);

    let url = "http://docker/v1.44/containers//web/json";
    let inspected = lab.on(1, &["curl", "-sfL", "--unix-socket", "/run/docker.sock", url]).ok();
    assert_eq!(serde_json::from_str::<Value>(&inspected).expect("JSON")["Name"], "/web");
}

fn words_have_any_case(lab: &Lab) {
    let count = |filter: &str| lab.docker(1, &format!("node ls -q --filter {filter}")).ok().lines().count();
    assert_eq!(["role=Manager", "role=WORKER", "role=", "membership=Accepted"].map(count), [1, 0, 1, 1]);
    let id = lab.docker(1, "node ls -q").ok();
    // The node's own reports change its version.
    eventually(SOON, "the node is updated", || {
        let version = lab.api("GET", &format!("/nodes/{id}"), &Value::Null).1["Version"]["Index"].take();
        let spec = json!({ "Role": "Manager", "Availability": "PAUSE" });
        lab.api("POST", &format!("/nodes/{id}/update?version={version}"), &spec).0 == 200
    });
    assert_eq!(lab.docker(1, "node ls --format {{.Availability}}").ok(), "Pause");
}

fn times_have_any_form_and_year(lab: &Lab) {
    assert_eq!(lab.docker(1, "logs --since 0001-01-01T00:00:00Z --until 9999-12-31 web").ok(), "hello");
    lab.docker(1, "network create unused").ok();
    for until in ["2020-01-01T10:00", "2020-01-01", "0"] {
        lab.docker(1, &format!("system prune -f --filter until={until}")).ok();
    }
    lab.docker(1, "inspect web unused").ok();
}

fn names_are_regular_expressions(lab: &Lab) {
    for kind in ["network", "volume"] {
        for name in ["data", "data2"] {
            lab.docker(1, &format!("{kind} create {name}")).ok();
        }
        assert_eq!(lab.docker(1, &format!("{kind} ls --filter name=^data$ --format {{{{.Name}}}}")).ok(), "data");
    }
}

/// dockerode sends such requests, several on one connection.
fn a_query_may_repeat_a_large_body(lab: &Lab) {
    let data = "QUFB".repeat(100_000);
    let mut stream = UnixStream::connect(lab.socket(1)).expect("the daemon listens");
    stream.set_read_timeout(Some(SOON)).expect("a timeout");
    for name in ["first", "second"] {
        let body = json!({ "Name": name, "Data": data }).to_string();
        let head = format!("Host: docker\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        write!(stream, "POST /secrets/create?Name={name}&Data={data} HTTP/1.1\r\n{head}\r\n\r\n{body}")
            .expect("it reads");
        let mut response = Vec::new();
        while !response.ends_with(b"}") {
            let mut byte = [0];
            stream.read_exact(&mut byte).expect("a response");
            response.extend(byte);
        }
        assert!(String::from_utf8_lossy(&response).contains("HTTP/1.1 201"));
    }
}
