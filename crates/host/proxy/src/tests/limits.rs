//! Tests of the proxy's limits on request rates, parallel requests, sizes and times.

use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper_util::rt::TokioExecutor;

use super::*;

#[tokio::test]
async fn a_rate_limit_counts_each_source_and_survives_a_new_plan() {
    let task = Server::start("a");
    let labels = format!(
        "{APP} R.app.middlewares=m M.m.ratelimit.average=1 M.m.ratelimit.period=1h M.m.ratelimit.burst=2
         M.m.ratelimit.sourcecriterion.requestheadername=x-key"
    );
    let host = Host::serving(&labels, &[&task]);
    let get = async |key| host.send("GET", "app", &[("x-key", key)], "").await;
    assert_eq!([get("one").await.status, get("one").await.status], [200, 200]);
    host.deploy(&[(&labels, &[&task])]);
    let refused = get("one").await;
    assert_eq!(refused.status, 429);
    assert!((3500..=3600).contains(&refused.header("retry-after").parse::<u32>().unwrap()));
    assert_eq!(get("other").await.status, 200);
}

#[tokio::test]
async fn a_request_holds_its_place_in_an_in_flight_limit_until_it_is_answered() {
    let task = Server::start("a");
    let host = Host::serving(&format!("{APP} R.app.middlewares=m M.m.inflightreq.amount=2"), &[&task]);
    let third = async {
        until("two requests are in flight", async || task.request_count() == 2).await;
        let reply = host.get("app").await;
        task.state.release.cancel();
        reply
    };
    let (first, second, third) = tokio::join!(host.get("app/hold"), host.get("app/hold"), third);
    assert_eq!([first.status, second.status, third.status], [200, 200, 429]);
    until("the places are free", async || host.get("app").await.status == 200).await;
}

#[tokio::test]
async fn a_circuit_breaker_spares_a_failing_service() {
    let task = Server::start("a");
    let labels = format!(
        "{APP} R.app.middlewares=m M.m.circuitbreaker.expression=ResponseCodeRatio(500,600,0,600)>0.5
         M.m.circuitbreaker.checkperiod=0 M.m.circuitbreaker.fallbackduration=1h"
    );
    let host = Host::serving(&labels, &[&task]);
    for (url, status) in [("app", 200), ("app/status/500", 500), ("app/status/500", 500), ("app", 503)] {
        assert_eq!(host.get(url).await.status, status);
    }
    assert_eq!(task.request_count(), 3);
}

#[tokio::test]
async fn a_buffered_body_arrives_whole_with_its_length_or_is_refused_as_too_large() {
    let task = Server::start("a");
    let limits = "M.m.buffering.maxrequestbodybytes=10 M.m.buffering.memrequestbodybytes=4";
    let host = Host::serving(&format!("{APP} R.app.middlewares=m {limits}"), &[&task]);
    let chunked = [("transfer-encoding", "chunked")];
    for body in ["tiny", "0123456789"] {
        assert_eq!(host.send("POST", "app", &chunked, body).await.status, 200);
        let seen = task.last_request();
        assert_eq!((seen.header("content-length"), &seen.body[..]), (&*body.len().to_string(), body.as_bytes()));
    }
    for headers in [&chunked[..], &[]] {
        assert_eq!(host.send("POST", "app", headers, "0123456789+").await.status, 413);
    }
    assert_eq!(task.request_count(), 2);
}

#[tokio::test]
async fn a_head_beyond_the_limit_reaches_no_task() {
    let task = Server::start("a");
    let host = Host::new("entrypoints.web.http.maxheaderbytes=8192");
    host.deploy(&[(APP, &[&task])]);
    let request =
        |bytes| format!("GET / HTTP/1.1\r\nHost: app\r\nConnection: close\r\nX: {}\r\n\r\n", "x".repeat(bytes));
    assert!(host.exchange(&request(4000)).await.starts_with("HTTP/1.1 200"));
    assert!(host.exchange(&request(40_000)).await.starts_with("HTTP/1.1 431"));
    assert_eq!(task.request_count(), 1);
}

#[tokio::test]
async fn a_slow_task_a_stalled_body_and_an_idle_client_each_meet_their_time_limit() {
    let task = Server::start("a");
    let with_limit = |setting: &str| {
        let host = Host::new(&format!("{setting}=100ms"));
        host.deploy(&[(APP, &[&task])]);
        host
    };
    // Each of the default limits is far longer than this.
    let soon = Duration::from_secs(8);
    let host = with_limit("serverstransport.forwardingtimeouts.responseheadertimeout");
    assert_eq!(tokio::time::timeout(soon, host.get("app/hold")).await.unwrap().status, 504);

    let host = with_limit("entrypoints.web.transport.respondingtimeouts.readtimeout");
    let stalled = host.exchange("POST / HTTP/1.1\r\nHost: app\r\nContent-Length: 9\r\n\r\nhalf");
    assert!(tokio::time::timeout(soon, stalled).await.unwrap().starts_with("HTTP/1.1 400"));

    let host = with_limit("entrypoints.web.transport.respondingtimeouts.idletimeout");
    assert_eq!(tokio::time::timeout(soon, host.exchange("GET / HT")).await.unwrap(), "");
}

#[tokio::test]
async fn a_quiet_clients_stream_stays_open_while_the_task_sends() {
    const READ_TIMEOUT: Duration = Duration::from_secs(1);
    let task = Server::silent("a");
    let listener = task.listen();
    let host = Host::new("entrypoints.web.transport.respondingtimeouts.readtimeout=1s");
    host.deploy(&[(APP, &[&task])]);
    let send = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_exact(&mut [0]).await.unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n").await.unwrap();
        for _ in 0..50 {
            stream.write_all(b"4\r\ntick\r\n").await.unwrap();
            tokio::time::sleep(READ_TIMEOUT / 20).await;
        }
        stream.write_all(b"4\r\nlast\r\n").await.unwrap();
        stream
    };
    // It ends when the task has gone quiet, too.
    let stalled = host.exchange("POST / HTTP/1.1\r\nHost: app\r\nContent-Length: 9\r\n\r\nhalf");
    let (_stream, response) = tokio::join!(send, stalled);
    assert!(response.contains("last"), "{response}");
}

#[tokio::test]
async fn closing_the_proxy_lets_a_current_request_finish() {
    let task = Server::start("a");
    let host = Host::serving(APP, &[&task]);
    let close = async {
        until("the request is in flight", async || task.request_count() == 1).await;
        host.proxy.close();
        task.state.release.cancel();
    };
    assert_eq!(tokio::join!(host.get("app/hold"), close).0.text(), "a");
    assert_eq!(host.proxy.listeners(), []);
}

/// More than the buffers of a connection hold, and less than the proxy reads of a refused body.
const UPLOAD_BYTES: usize = 15 << 20;

#[tokio::test]
async fn a_client_that_reads_only_after_sending_gets_its_refusal() {
    let task = Server::start("a");
    let host = Host::serving(&format!("{APP} R.app.middlewares=m M.m.buffering.maxrequestbodybytes=10"), &[&task]);
    let body = "x".repeat(UPLOAD_BYTES);
    for (name, status) in [("unknown", 404), ("app", 413), ("a/b", 400)] {
        let head = format!("POST / HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\nContent-Length: {UPLOAD_BYTES}");
        let response = host.exchange(&format!("{head}\r\n\r\n{body}")).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{name}: {response}");
    }
}

#[tokio::test]
async fn the_proxys_own_answer_to_head_in_http2_has_a_length_and_no_body() {
    let task = Server::start("a");
    let host = Host::serving(APP, &[&task]);
    let stream = TokioIo::new(host.connect().await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::head("http://unknown/").body(String::new()).unwrap();
    let response = sender.send_request(request).await.unwrap();
    assert_eq!(response.status(), 404);
    assert_eq!(response.headers()["content-length"], "19");
    assert_eq!(http_body_util::BodyExt::collect(response.into_body()).await.unwrap().to_bytes(), "");
}

#[tokio::test]
async fn a_refused_upload_in_http2_is_not_reset() {
    let task = Server::start("a");
    let host = Host::serving(APP, &[&task]);
    let stream = TokioIo::new(host.connect().await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let (upload, mut chunks) = tokio::sync::mpsc::channel(1);
    let frames = futures_util::stream::poll_fn(move |context| chunks.poll_recv(context));
    let request = http::Request::post("http://unknown/").body(StreamBody::new(frames)).unwrap();
    let response = sender.send_request(request).await.unwrap();
    assert_eq!(response.status(), 404);
    for _ in 0..UPLOAD_BYTES >> 20 {
        let frame = Frame::data(Bytes::from(vec![0; 1 << 20]));
        assert!(upload.send(io::Result::Ok(frame)).await.is_ok(), "the stream was reset");
    }
}
