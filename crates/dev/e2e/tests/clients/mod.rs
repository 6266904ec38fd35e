//! Tests of API behaviour that client libraries and tools rely on, but that the docker CLI does not exercise.

mod answers;
mod docker_29;
mod generator;
mod image_commands;
mod image_sequences;
mod requests;
mod unusual_values;

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;

use serde_json::{Value, json};
use skep_e2e::api::{Answer, call};
use skep_e2e::{Lab, SOON, eventually};

/// Sends a request that takes over the connection.
fn hijack(lab: &Lab, path: &str, body: &Value) -> UnixStream {
    let mut stream = UnixStream::connect(lab.socket(1)).expect("the daemon listens");
    stream.set_read_timeout(Some(SOON)).expect("a timeout");
    let body = body.to_string();
    let head = "Host: docker\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Type: application/json";
    write!(stream, "POST {path} HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).expect("it reads");
    stream
}

fn exec(lab: &Lab, tty: bool) -> String {
    let body = json!({ "Cmd": ["echo", "hi"], "AttachStdout": true, "AttachStderr": true, "Tty": tty });
    match call(lab.socket(1), "POST", "/containers/box/exec", &body, SOON) {
        Answer::Given(201, answer) => answer["Id"].as_str().expect("an id").to_owned(),
        other => panic!("{other:?}"),
    }
}

/// docker-py reads the head through a buffer and goes on with the bare socket: output in the same piece would be lost.
#[test]
fn output_of_an_exec_never_comes_with_the_head_of_the_response() {
    let lab = Lab::host(&[]);
    lab.docker(1, "run -d --name box busybox sleep 1000").ok();
    for _ in 0..50 {
        let mut stream = hijack(&lab, &format!("/exec/{}/start", exec(&lab, false)), &json!({}));
        let (mut head, mut buffer) = (String::new(), [0; 8192]);
        while !head.contains("\r\n\r\n") {
            let length = stream.read(&mut buffer).expect("a response");
            head.push_str(&String::from_utf8_lossy(&buffer[..length]));
        }
        assert!(head.starts_with("HTTP/1.1 101 ") && head.ends_with("\r\n\r\n"), "{head:?}");
        let mut output = Vec::new();
        stream.read_to_end(&mut output).expect("output");
        assert_eq!(output, b"\x01\0\0\0\0\0\0\x03hi\n");
    }
}

#[test]
fn output_of_an_exec_is_framed_as_the_start_asks() {
    let lab = Lab::host(&[]);
    lab.docker(1, "run -d --name box busybox sleep 1000").ok();
    for (tty, expected) in [(false, &b"\x01\0\0\0\0\0\0\x04hi\r\n"[..]), (true, b"hi\r\n")] {
        let stream = hijack(&lab, &format!("/exec/{}/start", exec(&lab, true)), &json!({ "Tty": tty }));
        let mut reader = BufReader::new(stream);
        let mut line = String::new();
        while line != "\r\n" {
            line.clear();
            reader.read_line(&mut line).expect("a head");
        }
        let mut output = Vec::new();
        reader.read_to_end(&mut output).expect("output");
        assert_eq!(output, expected, "Tty: {tty}");
    }
}

/// `docker compose up` stops printing a container's output at this event.
#[test]
fn the_event_die_comes_after_attached_clients_have_all_output() {
    const LINES: usize = 100_000;
    let lab = Lab::host(&[]);
    let mut events = UnixStream::connect(lab.socket(1)).expect("the daemon listens");
    events
        .write_all(b"GET /events?filters=%7B%22event%22%3A%5B%22die%22%5D%7D HTTP/1.1\r\nHost: docker\r\n\r\n")
        .expect("it reads");
    // The head shows that the daemon has begun to send events.
    events.read_exact(&mut [0; 15]).expect("a response");
    events.set_nonblocking(true).expect("a socket");
    let mut seen = Vec::new();
    let mut deaths = || {
        let _ = events.read_to_end(&mut seen);
        String::from_utf8_lossy(&seen).matches("\"Action\":\"die\"").count()
    };
    for round in 1..=3 {
        lab.docker_words(1, &["create", "--name", "box", "busybox", "seq", "1", &LINES.to_string()]).ok();
        let mut stream = hijack(&lab, "/containers/box/attach?stream=1&stdout=1", &json!({}));
        lab.docker(1, "start box").ok();
        let last = format!("{LINES}\n");
        let (mut output, mut buffer) = (Vec::new(), vec![0; 4096]);
        while !output.ends_with(last.as_bytes()) {
            let length = stream.read(&mut buffer).expect("output");
            assert!(length > 0 && deaths() < round, "round {round}: it died when {} bytes were read", output.len());
            output.extend_from_slice(&buffer[..length]);
        }
        eventually(SOON, "the container died", || deaths() == round);
        lab.docker(1, "rm box").ok();
    }
}

/// Go programs that only look at the error of `ImageLoad` never read the body.
#[test]
fn an_image_is_loaded_when_the_head_of_the_response_comes() {
    let lab = Lab::host(&[]);
    let saved = lab.docker_command(1, &["save", "busybox"]).output().expect("docker runs").stdout;
    lab.docker(1, "rmi busybox").ok();
    let mut stream = UnixStream::connect(lab.socket(1)).expect("the daemon listens");
    let head = "Host: docker\r\nContent-Type: application/x-tar";
    write!(stream, "POST /images/load?quiet=1 HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n", saved.len())
        .expect("it reads");
    stream.write_all(&saved).expect("it reads");
    let mut status = [0; 15];
    stream.read_exact(&mut status).expect("a response");
    drop(stream);
    assert_eq!(&status, b"HTTP/1.1 200 OK");
    lab.docker(1, "image inspect busybox").ok();
}

#[test]
fn an_archive_that_is_none_is_reported_in_the_body() {
    let lab = Lab::host(&[]);
    let answer = call(lab.socket(1), "POST", "/images/load", &json!("no archive"), SOON);
    let Answer::Given(200, body) = answer else { panic!("{answer:?}") };
    assert!(body["error"].is_string() && body["errorDetail"]["message"].is_string(), "{body}");
}

#[test]
fn leaving_a_swarm_while_tasks_start_leaves_nothing_behind() {
    let lab = Lab::swarm(1, 0);
    lab.give_busybox();
    let left = || {
        let count = "grep -c ' overlay ' /proc/self/mountinfo; ls /sys/class/net | grep -c ^veth";
        lab.on(1, &["sh", "-c", count]).stdout
    };
    let before = left();
    for _ in 0..3 {
        let create = ["service", "create", "-d", "--name", "web", "--replicas", "20", "busybox", "sleep", "1000"];
        lab.docker_words(1, &create).ok();
        eventually(SOON, "some of the tasks run", || !lab.docker(1, "ps -q").stdout.is_empty());
        lab.docker(1, "service rm web").ok();
        lab.docker(1, "swarm leave --force").ok();
        eventually(SOON, "all containers are gone", || lab.docker(1, "ps -aq").stdout.is_empty());
        eventually(SOON, "their mounts and links are gone", || left() == before);
        lab.docker(1, &format!("swarm init --advertise-addr {}", lab.address(1))).ok();
    }
}

/// `docker build` sends its whole context before it reads the response.
#[test]
fn a_client_that_sends_a_large_body_sees_why_it_was_refused() {
    let lab = Lab::host(&[]);
    // It closes the connection too early as well, but not for what it serves.
    if lab.is_dockerd() {
        return;
    }
    let mut stream = UnixStream::connect(lab.socket(1)).expect("the daemon listens");
    let body = vec![b'x'; 20 << 20];
    let head = "Host: docker\r\nContent-Type: application/x-tar";
    write!(stream, "PUT /containers/none/archive?path=/ HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n", body.len())
        .expect("it reads");
    stream.write_all(&body).expect("it reads to the end");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("a response");
    assert_eq!(&status, b"HTTP/1.1 404");
}

/// docker-py, compose 1 and old docker commands send the address for the container, and not for its network.
#[test]
fn a_mac_address_of_the_whole_container_is_that_of_its_network() {
    const MAC: &str = "02:42:ac:11:00:99";
    let lab = Lab::host(&[]);
    let body = json!({ "Image": "busybox", "Cmd": ["sleep", "1000"], "MacAddress": MAC });
    let answer = call(lab.socket(1), "POST", "/v1.41/containers/create?name=box", &body, SOON);
    assert!(matches!(answer, Answer::Given(201, _)), "{answer:?}");
    lab.docker(1, "start box").ok();
    assert_eq!(lab.docker(1, "exec box cat /sys/class/net/eth0/address").ok(), MAC);
}

/// Ansible's `docker_swarm` sends `signing_ca_cert` with the request.
#[test]
fn a_swarm_starts_with_the_users_root_certificate() {
    let lab = Lab::hosts(2);
    let make =
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 999 -subj /CN=own -keyout /run/key";
    let (cert, key) = (lab.on(1, &["sh", "-c", make]).ok(), lab.on(1, &["cat", "/run/key"]).ok());
    lab.docker(1, "swarm init --advertise-addr 0.0.0.0").fails("must be a non-zero IP address");
    let spec = json!({ "CAConfig": { "SigningCACert": cert, "SigningCAKey": key } });
    let (status, answer) = lab.api("POST", "/swarm/init", &json!({ "ListenAddr": lab.address(1), "Spec": spec }));
    assert_eq!(status, 200, "{answer}");
    eventually(skep_e2e::LATER, "the root is the user's", || lab.docker(1, "swarm ca").ok() == cert);
    let token = lab.docker(1, "swarm join-token -q worker").ok();
    lab.docker(2, &format!("swarm join --token {token} {}", lab.address(1))).ok();
}

#[test]
fn a_long_log_is_read_in_little_memory() {
    let lab = Lab::host(&[]);
    lab.docker_words(1, &["run", "-d", "--name", "box", "busybox", "sh", "-c", "yes $(seq 999) | head -n 25000"]).ok();
    lab.docker(1, "wait box").ok();
    let shell = |script| lab.on(1, &["sh", "-c", script]).ok().parse::<i64>().expect("a number");
    let peak_kib = || shell("awk '/VmHWM/ { print $2 }' /proc/$(cat /run/skep.pid)/status");
    let before = peak_kib();
    assert_eq!([shell("docker logs box | wc -l"), shell("docker logs --tail 24999 box | wc -l")], [25_000, 24_999]);
    assert!(peak_kib() - before < 40_000, "the log has 97 MB, and the daemon grew by {} KiB", peak_kib() - before);
}
