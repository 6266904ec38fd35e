//! Tests of the client against a mock daemon: reuse of connections, error messages and timeouts.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;

use serde_json::json;

use super::*;

const SOON: Duration = Duration::from_secs(20);

/// Answers requests on one connection after another, each with the next response.
fn daemon(responses: Vec<&'static str>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = format!("tcp://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut responses = responses.into_iter();
        while let Some(first) = responses.next() {
            let mut stream = BufReader::new(listener.accept().unwrap().0);
            let mut response = first;
            loop {
                let mut length = 0;
                loop {
                    let mut line = String::new();
                    if stream.read_line(&mut line).unwrap() == 0 {
                        return;
                    }
                    if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                        length = value.trim().parse().unwrap();
                    }
                    if line == "\r\n" {
                        break;
                    }
                }
                stream.read_exact(&mut vec![0; length]).unwrap();
                stream.get_mut().write_all(response.as_bytes()).unwrap();
                if response.contains("Connection: close") {
                    break;
                }
                let Some(next) = responses.next() else { return };
                response = next;
            }
        }
    });
    host
}

#[test]
fn one_connection_carries_several_requests_and_is_opened_again() {
    let host = daemon(vec![
        "HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n{\"a\":1}",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n7\r\n{\"a\":2}\r\n0\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n{\"a\":3}",
    ]);
    let mut client = BlockingClient::new(host, SOON).unwrap();
    for number in 1..=3 {
        assert_eq!(client.call("POST", "/x", Some(&json!({ "long": "body" }))).unwrap(), json!({ "a": number }));
    }
}

#[test]
fn the_daemons_message_is_the_error() {
    let refused = "HTTP/1.1 409 Conflict\r\nContent-Length: 20\r\n\r\n{\"message\":\"in use\"}";
    let unknown = "HTTP/1.1 404 Not Found\r\nContent-Length: 28\r\n\r\n{\"message\":\"page not found\"}";
    let host = daemon(vec![refused, refused, unknown]);
    let mut client = BlockingClient::new(host.clone(), SOON).unwrap();
    assert_eq!(client.answer("GET", "/", None).unwrap(), (StatusCode::CONFLICT, json!({ "message": "in use" })));
    assert_eq!(client.call("GET", "/", None).unwrap_err().to_string(), "in use");
    let error = client.call("GET", "/", None).unwrap_err().to_string();
    assert_eq!(error, format!("the daemon at {host} does not know this request"));
}

#[test]
fn a_request_that_was_never_sent_is_told_from_a_lost_one() {
    let mut nobody = BlockingClient::new("unix:///nonexistent/docker.sock", SOON).unwrap();
    assert!(matches!(nobody.call("GET", "/", None), Err(Error::Connect { .. })));
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = format!("tcp://{}", silent.local_addr().unwrap());
    let mut client = BlockingClient::new(host, Duration::from_millis(1)).unwrap();
    assert!(matches!(client.call("GET", "/", None), Err(Error::NoAnswer(_))));
}

#[test]
fn a_host_of_another_kind_is_refused() {
    let mut client = BlockingClient::new("npipe://somewhere", SOON).unwrap();
    let Err(Error::Connect { source, .. }) = client.call("GET", "/", None) else { panic!("not refused") };
    assert_eq!(source.to_string(), "unix://, tcp://, https:// and ssh:// are understood, not \"npipe://somewhere\"");
}

#[tokio::test]
async fn a_host_that_does_not_answer_is_given_up() {
    const SHORT: Duration = Duration::from_millis(100);
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    // Once its queue is full, the kernel answers no further connection.
    let mut queue = Vec::new();
    while let Ok(stream) = tokio::time::timeout(SHORT, TcpStream::connect(address)).await {
        queue.push(stream.unwrap());
    }

    let error = Client::new(format!("tcp://{address}")).connect_within(SHORT).await.unwrap_err();

    let Error::Connect { source, .. } = error else { panic!("{error}") };
    assert_eq!(source.to_string(), "no answer within 100ms");
}
