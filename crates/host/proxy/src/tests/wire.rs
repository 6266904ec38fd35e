//! Tests of malformed or unusual requests and responses, and of interim (1xx) responses.

use tokio::io::BufReader;

use super::raw::{Http2, Message, Scripted, ask, field, responses};
use super::*;

const HINTS: &[u8] =
    b"HTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\nKeep-Alive: 1\r\n\r\n";
const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: app\r\n\r\n";
const UPLOAD: &[u8] = b"PUT / HTTP/1.1\r\nHost: app\r\nExpect: 100-Continue\r\nContent-Length: 4\r\n\r\n";

fn start(labels: &str) -> (Host, Scripted) {
    let task = Scripted::start();
    (Host::serving(&format!("{APP} {labels}"), &[&task.server]), task)
}

fn second_words(messages: &[Message]) -> Vec<&str> {
    messages.iter().map(Message::second_word).collect()
}

#[tokio::test]
async fn raw_bytes_in_a_target_reach_the_task_escaped_and_those_in_a_body_unchanged() {
    let (host, task) = start("");
    let mut stream = BufReader::new(host.connect().await);
    let request = b"PUT /`\xff?q={a=\"b\"}>0 HTTP/1.1\r\nHost: app\r\nContent-Length: 17\r\n\r\nGET /< HTTP/1.1\r\n";
    stream.write_all(&request.repeat(2)).await.unwrap();
    for _ in 0..2 {
        assert_eq!(second_words(&responses(&mut stream).await), ["200"]);
    }
    let seen = task.take_requests();
    assert_eq!(second_words(&seen), ["/%60%FF?q={a=%22b%22}%3E0"; 2]);
    assert_eq!(seen[1].body, r"GET /< HTTP/1.1\x0D\x0A");
}

#[tokio::test]
async fn raw_bytes_in_a_target_of_http2_reach_the_task_also_from_the_table_of_headers() {
    let (host, task) = start("");
    let mut client = Http2::connect(host.address()).await;
    // `/?<` in Huffman code and `a: b`, both inserted into the table; then both by their indexes.
    let inserted = [0x44, 0x84, 0x63, 0xfc, 0xff, 0xf9, 0x40, 1, b'a', 1, b'b'];
    let forged = [field(":path", b"/plain"), field("x-skep-stream", b"1/admin")].concat();
    for fields in [&inserted[..], &[0xbf, 0xbe], &forged, &field(":path", b"/`\xff")] {
        assert_eq!(client.get("app", fields).await.body, "ok");
    }
    let seen = task.take_requests();
    assert_eq!(second_words(&seen), ["/?%3C", "/?%3C", "/plain", "/%60%FF"]);
    assert_eq!([seen[1].header("a"), seen[2].header("x-skep-stream")], ["b", ""]);
}

#[tokio::test]
async fn a_target_or_a_header_that_could_hide_a_request_reaches_no_task() {
    let (host, task) = start("");
    for request in [
        "GET /<\r\nX: HTTP/1.1\r\nHost: app\r\n\r\n",
        "GET /< /x HTTP/1.1\r\nHost: app\r\n\r\n",
        "PUT /< HTTP/1.1\r\nHost: app\r\nContent-Length : 1\r\n\r\nx",
        "PUT /< HTTP/1.1\r\nHost: app\r\nX: a\r\n Content-Length: 1\r\n\r\nx",
        "PUT /< HTTP/1.1\r\nHost: app\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nxx",
    ] {
        assert_eq!(second_words(&ask(host.address(), request.as_bytes()).await), ["400"], "{request}");
    }
    for path in ["/< HTTP/1.1\r\nX: ", "/< x", "/<\t"] {
        let mut client = Http2::connect(host.address()).await;
        assert_ne!(client.get("app", &field(":path", path.as_bytes())).await.body, "ok");
    }
    assert_eq!(task.take_requests(), []);
}

#[tokio::test]
async fn untidy_headers_of_a_response_reach_the_client_tidied() {
    let (host, task) = start("");
    let many = "Link: </a>\r\n".repeat(500);
    let response = format!("HTTP/1.1 200 OK\r\n{many}A : 1\r\nB: 2;\r\n 3\r\nContent-Length : 2\r\n\r\nok");
    task.follow(b"", response.as_bytes());
    let reply = &ask(host.address(), GET).await[0];
    assert_eq!([reply.header("a"), reply.header("b"), &reply.body], ["1", "2; 3", "ok"]);
    assert_eq!(reply.headers.iter().filter(|(name, _)| name == "link").count(), 500);
}

#[tokio::test]
async fn a_request_with_an_invalid_response_is_not_repeated() {
    let (host, task) = start("");
    task.follow(b"", b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\nok");
    assert_eq!(second_words(&ask(host.address(), GET).await), ["502"]);
    assert_eq!(task.take_requests().len(), 1);
}

#[tokio::test]
async fn early_hints_reach_the_client_before_the_task_has_its_answer() {
    let (host, task) = start("");
    task.follow(HINTS, Scripted::OK);
    let mut stream = BufReader::new(host.connect().await);
    stream.write_all(b"PUT / HTTP/1.1\r\nHost: app\r\nContent-Length: 2\r\n\r\na").await.unwrap();
    assert_eq!(Message::read_head(&mut stream).await.unwrap().second_word(), "102");
    assert_eq!(Message::read_head(&mut stream).await.unwrap().headers, [("link".into(), "</a.css>".into())]);
    stream.write_all(b"b").await.unwrap();
    assert_eq!(second_words(&responses(&mut stream).await), ["200"]);
}

#[tokio::test]
async fn interim_responses_precede_the_final_one_in_each_protocol_that_has_them() {
    let (host, task) = start("");
    task.follow(b"", &[HINTS, Scripted::OK].concat());
    assert_eq!(second_words(&ask(host.address(), GET).await), ["102", "103", "200"]);
    assert_eq!(second_words(&ask(host.address(), b"GET / HTTP/1.0\r\nHost: app\r\n\r\n").await), ["200"]);
    let mut client = Http2::connect(host.address()).await;
    for _ in 0..2 {
        let response = client.get("app", &[0x84]).await;
        assert_eq!(response.blocks[1], [field(":status", b"103"), field("link", b"</a.css>")].concat());
        assert_eq!((response.blocks.len(), &*response.body), (3, "ok"));
    }
}

#[tokio::test]
async fn a_task_refuses_an_upload_before_it_begins() {
    let (host, task) = start("");
    task.follow(b"HTTP/1.1 413 Too Large\r\nConnection: close\r\nContent-Length: 0\r\n\r\n", b"");
    let replies = ask(host.address(), UPLOAD).await;
    assert_eq!((second_words(&replies), replies[0].header("connection")), (vec!["413"], "close"));
    assert_eq!(task.take_requests()[0].header("expect"), "100-continue");
}

#[tokio::test]
async fn an_upload_begins_when_the_task_asks_for_it_or_ignores_the_expectation() {
    let (host, task) = start("");
    for early in [&b"HTTP/1.1 100 Continue\r\n\r\n"[..], b""] {
        task.follow(early, Scripted::OK);
        let mut stream = BufReader::new(host.connect().await);
        stream.write_all(UPLOAD).await.unwrap();
        assert_eq!(Message::read_head(&mut stream).await.unwrap().second_word(), "100");
        stream.write_all(b"data").await.unwrap();
        assert_eq!(second_words(&responses(&mut stream).await), ["200"]);
        assert_eq!(task.take_requests()[0].body, "data");
    }
}

#[tokio::test]
async fn an_emptied_x_forwarded_for_is_not_sent() {
    let (host, task) = start("R.app.middlewares=m M.m.headers.customrequestheaders.X-Forwarded-For=");
    ask(host.address(), GET).await;
    let seen = &task.take_requests()[0];
    assert_eq!([seen.header("x-forwarded-for"), seen.header("x-real-ip")], ["", "127.0.0.1"]);
}

#[tokio::test]
async fn encoded_characters_pass_only_if_they_are_allowed() {
    let (host, _task) = start("R.app.middlewares=m M.m.encodedcharacters.allowencodedslash=true");
    for (url, status) in [("app/a%2fb", 200), ("app/a%3bb", 400), ("app/a\\b", 400), ("app/?a%3B", 200)] {
        assert_eq!(host.get(url).await.status, status, "{url}");
    }
}

#[tokio::test]
async fn a_client_that_the_authentication_server_does_not_know_is_sent_to_sign_in() {
    let (host, task) =
        start("R.app.middlewares=m M.m.forwardauth.address=http://s0/ M.m.forwardauth.authsigninurl=https://id/form");
    task.follow(b"", b"HTTP/1.1 401 Unauthorized\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
    let reply = host.get("app").await;
    assert_eq!((reply.status, reply.header("location")), (302, "https://id/form"));
}
