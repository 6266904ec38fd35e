//! Tests of which service the proxy sends a request to, and of what the proxy tells the backend about the client.

use std::sync::atomic::Ordering::Relaxed;

use super::*;

#[tokio::test]
async fn a_request_goes_to_the_most_specific_router_of_its_host() {
    let [site, api] = ["site", "api"].map(Server::start);
    let host = Host::new("");
    host.deploy(&[(APP, &[&site]), ("R.api.rule=Host(`app`)&&PathPrefix(`/api`)", &[&api])]);
    for (url, expected) in [
        ("app/", "site"),
        ("APP.:8080/", "site"),
        ("app/api/users", "api"),
        ("app/public/%2e%2e/api", "api"),
        ("other/", "404 page not found\n"),
    ] {
        assert_eq!(host.get(url).await.text(), expected, "{url}");
    }
    assert_eq!(api.last_request().target, "/api", "the task gets the path that was routed");
}

#[tokio::test]
async fn a_router_with_a_problem_keeps_its_requests_from_a_less_protected_one() {
    let task = Server::start("a");
    let host = Host::new("");
    let admin = "R.admin.rule=Host(`app`)&&PathPrefix(`/admin`) R.admin.middlewares=missing";
    assert_eq!(host.deploy_with_problems(&[(APP, &[&task]), (admin, &[&task])]).len(), 1);
    assert_eq!([host.get("app/").await.status, host.get("app/admin").await.status], [200, 404]);
}

#[tokio::test]
async fn a_client_cannot_forge_the_headers_that_describe_it() {
    let task = Server::start("a");
    let forged = [
        ("x-forwarded-for", "192.0.2.1"),
        ("x-forwarded-proto", "https"),
        ("x_real_ip", "192.0.2.1"),
        ("x-skep-caller", "billing"),
    ];
    Host::serving(APP, &[&task]).send("GET", "app:8080/", &forged, "").await;
    let names = ["x-forwarded-for", "x-forwarded-proto", "x-forwarded-port", "x_real_ip", "x-skep-caller"];
    let seen = task.last_request();
    assert_eq!(names.map(|name| seen.header(name)), ["127.0.0.1", "http", "8080", "", ""]);

    let behind_a_balancer = Host::new("entrypoints.web.forwardedheaders.trustedips=127.0.0.1");
    behind_a_balancer.deploy(&[(APP, &[&task])]);
    behind_a_balancer.send("GET", "app/", &forged, "").await;
    let seen = task.last_request();
    assert_eq!(names.map(|name| seen.header(name)), ["192.0.2.1, 127.0.0.1", "https", "443", "192.0.2.1", ""]);
}

#[tokio::test]
async fn a_proxy_header_is_believed_only_from_a_trusted_address() {
    let task = Server::start("a");
    let request = "PROXY TCP4 192.0.2.1 192.0.2.2 1234 80\r\nGET / HTTP/1.1\r\nHost: app\r\nConnection: close\r\n\r\n";
    for (trusted, status) in [("192.0.2.9", "400"), ("127.0.0.1", "200")] {
        let host = Host::new(&format!("entrypoints.web.proxyprotocol.trustedips={trusted}"));
        host.deploy(&[(APP, &[&task])]);
        assert_eq!(host.exchange(request).await.split(' ').nth(1), Some(status));
    }
    assert_eq!(task.last_request().header("x-real-ip"), "192.0.2.1");
}

#[tokio::test]
async fn an_ambiguous_request_reaches_no_task() {
    let task = Server::start("a");
    let host = Host::serving(APP, &[&task]);
    for head in [
        "GET / HTTP/1.1\r\nHost: app\r\nHost: other",
        "GET / HTTP/1.1\r\nHost: app/path",
        "GET / HTTP/1.1",
        "GET /%zz HTTP/1.1\r\nHost: app",
        "GET /a/..%2Fb HTTP/1.1\r\nHost: app",
        "CONNECT app:80 HTTP/1.1\r\nHost: app",
    ] {
        let response = host.exchange(&format!("{head}\r\nConnection: close\r\n\r\n")).await;
        assert!(response.starts_with("HTTP/1.1 400"), "{head}: {response}");
    }
    assert_eq!(task.request_count(), 0);
}

#[tokio::test]
async fn headers_of_one_hop_are_not_passed_on() {
    let task = Server::start("a");
    let headers = [("connection", "x-hop"), ("x-hop", "1"), ("proxy-authorization", "secret"), ("x-end", "1")];
    Host::serving(APP, &[&task]).send("POST", "app/", &headers, "text").await;
    let seen = task.last_request();
    assert_eq!(headers.map(|(name, _)| seen.header(name)), ["", "", "", "1"]);
    assert_eq!(seen.body, "text");
}

#[tokio::test]
async fn a_new_plan_applies_to_open_connections_and_cuts_none() {
    let [old, new] = ["old", "new"].map(Server::start);
    let host = Host::serving(APP, &[&old]);
    let mut client = Client::over(host.connect().await).await;
    assert_eq!(client.get("app").await.unwrap().text(), "old");
    host.deploy(&[("R.renamed.rule=Host(`app`) R.other.rule=Host(`b`)", &[&old])]);
    assert_eq!(client.get("b").await.unwrap().text(), "old");
    assert_eq!(old.state.connections.load(Relaxed), 1, "the connection to the task is kept, too");
    host.deploy(&[(APP, &[&new])]);
    assert_eq!(client.get("app").await.unwrap().text(), "new");
}

#[tokio::test]
async fn an_upgraded_connection_carries_bytes_both_ways() {
    let task = Server::start("a");
    let host = Host::serving(APP, &[&task]);
    let mut stream = host.connect().await;
    let request = "GET /echo HTTP/1.1\r\nHost: app\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"));
    stream.write_u32(42).await.unwrap();
    assert_eq!(stream.read_u32().await.unwrap(), 42);
    assert_eq!(task.last_request().header("x-forwarded-proto"), "ws");
}

#[tokio::test]
async fn a_tcp_router_relays_for_allowed_clients_only() {
    let task = Server::start("a");
    let request = "GET / HTTP/1.1\r\nHost: any\r\nConnection: close\r\n\r\n";
    for (allowed, is_relayed) in [("192.0.2.0/24", false), ("127.0.0.0/8", true)] {
        let labels = format!(
            "traefik.tcp.routers.db.rule=HostSNI(`*`) traefik.tcp.routers.db.middlewares=office
             traefik.tcp.middlewares.office.ipallowlist.sourcerange={allowed}"
        );
        assert_eq!(Host::serving(&labels, &[&task]).exchange(request).await.ends_with("\r\n\r\na"), is_relayed);
    }
    assert_eq!(task.last_request().header("x-forwarded-for"), "", "the bytes are unchanged");
}

#[tokio::test]
async fn requests_are_counted_and_logged_with_their_router_and_status() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("logs/access.log");
    let task = Server::start("four");
    let host = Host::new(&format!("accesslog.format=json accesslog.filepath={}", log.display()));
    host.deploy(&[(APP, &[&task])]);
    for (method, url) in [("GET", "app/"), ("GET", "app/"), ("BREW", "app/status/418")] {
        host.send(method, url, &[], "").await;
    }
    let lines = || std::fs::read_to_string(&log).unwrap_or_default();
    until("three requests are logged", async || lines().matches('\n').count() == 3).await;

    let rows = host.proxy.counts();
    let totals =
        rows.iter().map(|row| (row.status, row.method.as_str(), row.counts.requests, row.counts.response_bytes));
    assert_eq!(Vec::from_iter(totals), [(200, "GET", 2, 8), (418, "EXTENSION_METHOD", 1, 4)]);
    assert_eq!([&rows[0].entry_point, &rows[0].router, &rows[0].service], ["web", "app@swarm", "s0@swarm"]);
    let line: serde_json::Value =
        serde_json::from_str(lines().lines().find(|line| line.contains("BREW")).unwrap()).unwrap();
    assert_eq!((&line["DownstreamStatus"], &line["RouterName"]), (&418.into(), &"app@swarm".into()));
}
