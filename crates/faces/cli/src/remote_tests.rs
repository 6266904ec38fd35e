//! Tests that commands reach a daemon with `--host tcp://` as well as over its unix socket.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;

use clap::Parser as _;

#[derive(clap::Parser)]
struct Cli {
    #[command(subcommand)]
    command: crate::Command,
}

/// Runs `skep` with these arguments and `--host`, and returns the requests that the daemon received.
fn requests(arguments: &[&str]) -> Vec<String> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = format!("tcp://{}", listener.local_addr().unwrap());
    let (sender, received) = mpsc::channel();
    std::thread::spawn(move || {
        while let Ok((stream, _)) = listener.accept() {
            answer(stream, &sender);
        }
    });
    let words = ["skep"].iter().chain(arguments).copied().chain(["--host", host.as_str()]);
    Cli::try_parse_from(words).unwrap().command.run().unwrap();
    received.try_iter().collect()
}

/// Answers one request, and closes the connection.
fn answer(stream: TcpStream, requests: &mpsc::Sender<String>) {
    let mut stream = BufReader::new(stream);
    // The head ends with an empty line; so does a body in chunks, whose parts are not empty.
    let mut section = || {
        let mut lines = Vec::new();
        while lines.last().is_none_or(|line: &String| !line.trim().is_empty()) {
            let mut line = String::new();
            stream.read_line(&mut line).unwrap();
            lines.push(line.to_ascii_lowercase());
        }
        lines
    };
    let lines = section();
    if lines.iter().any(|line| line.starts_with("transfer-encoding:")) {
        section();
    }
    let length = lines.iter().find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok());
    stream.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
    let (method, path) = lines[0].trim_end().trim_end_matches(" http/1.1").split_once(' ').unwrap();
    let request = format!("{} {path}", method.to_uppercase());
    let body = match request.as_str() {
        "GET /skep/network/doctor" => r#"{"Healthy":true}"#,
        "GET /skep/services/web/explain" => {
            r#"{"Service":"web","Summary":"1 of 1 tasks run","AsAsked":true,"Findings":[]}"#
        }
        "POST /skep/join-tokens" => r#"{"ID":"a","Token":"SWMTKN-2-x"}"#,
        "GET /skep/join-tokens" => "[]",
        "GET /skep/backup" => "{\"cluster_id\":\"c\",\"index\":7,\"sealed_with\":null}\n",
        "POST /skep/restore?force=false&production=false" => r#""node""#,
        _ => "{}",
    };
    requests.send(request).unwrap();
    let head = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.get_mut().write_all(format!("{head}{body}").as_bytes()).unwrap();
}

#[test]
fn service_explain_takes_a_tcp_host() {
    assert_eq!(requests(&["service", "explain", "web"]), ["GET /services", "GET /skep/services/web/explain"]);
}

#[test]
fn network_doctor_takes_a_tcp_host() {
    assert_eq!(requests(&["network", "doctor"]), ["GET /skep/network/doctor"]);
}

#[test]
fn swarm_join_token_takes_a_tcp_host() {
    let create = requests(&["swarm", "join-token", "create", "--role", "worker"]);
    assert_eq!(create, ["POST /skep/join-tokens", "GET /info"]);
    assert_eq!(requests(&["swarm", "join-token", "ls"]), ["GET /skep/join-tokens"]);
    assert_eq!(requests(&["swarm", "join-token", "rm", "a"]), ["DELETE /skep/join-tokens/a"]);
}

#[test]
fn swarm_backup_and_restore_take_a_tcp_host() {
    let file = std::env::temp_dir().join(format!("skep-backup-{}", std::process::id()));
    let name = file.to_str().unwrap();
    assert_eq!(requests(&["swarm", "backup", name]), ["GET /skep/backup"]);
    let written = std::fs::read_to_string(&file).unwrap();
    assert!(written.contains(r#""index":7"#), "{written}");
    std::fs::write(&file, "").unwrap();
    assert_eq!(
        requests(&["swarm", "restore", name]),
        [
            "POST /skep/restore?force=false&production=false",
            "GET /skep/accounts",
            "GET /skep/tokens",
            "GET /skep/recovery"
        ]
    );
    std::fs::remove_file(&file).unwrap();
}
