//! Tests the built-in proxy with malformed requests, gRPC, TCP and the PROXY protocol. Also tests the proxy's load
//! balancing, logs and metrics.

use skep_e2e::Lab;

use crate::proxy::swarm::Swarm;

#[test]
fn malformed_and_slow_requests_are_refused() {
    let Some(swarm) = Swarm::start(1, 0) else { return };
    swarm.sh("skep proxy set entrypoints.web.transport.respondingtimeouts.readtimeout=1s").ok();
    swarm.create("a", 1, "-l skep.http=a");
    swarm.soon("get a", "name=a");
    let slow = [&b""[..], b"GET / HTTP/1.1\r\nHo", b"\x16\x03\x01", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"]
        .map(|start| swarm.connect(1, 80, start));
    let post = |rest: &str| format!("POST / HTTP/1.1\nHost: a\n{rest}");
    for (request, status) in [
        (post("Content-Length: 1\nContent-Length: 2\n\nab"), 400),
        (post("Content-Length: +1\n\na"), 400),
        (post("Content-Length : 1\n\na"), 400),
        (post("Content-Length: 9\n\nslow"), 400),
        (post("Transfer-Encoding: xchunked\n\n0\n\n"), 400),
        (post("Transfer-Encoding: chunked, identity\n\n0\n\n"), 400),
        (post("Transfer-Encoding: gzip\nTransfer-Encoding: chunked\n\n0\n\n"), 400),
        (post("Transfer-Encoding:\n chunked\n\n0\n\n"), 400),
        (post("Transfer-Encoding: chunked\n\nzz\na\n0\n\n"), 400),
        (post("Transfer-Encoding: chunked\n\n1\nabc\n0\n\n"), 400),
        (post("Transfer-Encoding: chunked\n\nfffffffffffffffff\n"), 400),
        (post("Host: b\n\n"), 400),
        (post("X: a\0b\n\n"), 400),
        (post(&format!("X: {}\n\n", "x".repeat(200_000))), 431),
        (post(&format!("{}\n", "X: x\n".repeat(200))), 431),
        ("GET / HTTP/1.1\n\n".into(), 400),
        ("GET / HTTP/1.1\nHost: a/b\n\n".into(), 400),
        ("GET / HTTP/1.1\nHost: a:b.test\n\n".into(), 400),
        ("GET /%zz HTTP/1.1\nHost: a\n\n".into(), 400),
        ("CONNECT a:80 HTTP/1.1\nHost: a\n\n".into(), 400),
        ("PROXY TCP4 192.0.2.1 192.0.2.2 1 2\nGET / HTTP/1.1\nHost: a\n\n".into(), 400),
    ] {
        let answer = swarm.connect(1, 80, request.replace('\n', "\r\n").as_bytes()).line();
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{request:.200}: {answer}");
    }
    // RFC 9112, section 6.1: the chunks count, and the connection is closed.
    for both in ["Content-Length: 40\nTransfer-Encoding: chunked", "Transfer-Encoding: chunked\nContent-Length: 40"] {
        let request = post(&format!("{both}\n\n0\n\nGET /smuggled HTTP/1.1\nHost: a\n\n")).replace('\n', "\r\n");
        let answer = swarm.connect(1, 80, request.as_bytes()).rest();
        assert!(!answer.contains("smuggled") && !answer.contains("> content-length"), "{answer}");
    }
    swarm.says("timeout 5 openssl s_client -connect $NODE1:443 -servername 'a b/c'", "alert");
    swarm.says("get --http2 -H 'X_Forwarded_For: x' -H 'Forwarded: x' a | grep -c -e name=a -e ': x$' -e upgrade", "1");
    slow.into_iter().for_each(|connection| drop(connection.rest()));
}

#[test]
fn grpc_tcp_and_the_proxy_protocol_pass() {
    let Some(swarm) = Swarm::start(1, 0) else { return };
    swarm
        .sh("skep proxy set entrypoints.raw.address=:7000 entrypoints.shut.address=:7001 forwarded \
        entrypoints.raw.proxyprotocol.trustedips=$MACHINE entrypoints.web.proxyprotocol.trustedips=$MACHINE")
        .ok();
    let labels = [
        "http.routers.a.rule=Host(`a`)",
        "http.services.a.loadbalancer.server.port=80",
        "http.services.a.loadbalancer.server.scheme=h2c",
        "tcp.routers.raw.rule=HostSNI(`*`)",
        "tcp.routers.raw.entrypoints=raw",
        "tcp.routers.shut.rule=HostSNI(`*`)",
        "tcp.routers.shut.entrypoints=shut",
        "tcp.routers.shut.middlewares=far",
        "tcp.middlewares.far.ipallowlist.sourcerange=192.0.2.0/24",
        "tcp.services.raw.loadbalancer.server.port=7",
        "tcp.services.raw.loadbalancer.proxyprotocol.version=1",
    ];
    swarm.create("a", 1, &labels.map(|label| format!("-l 'traefik.{label}'")).join(" "));
    swarm.soon("get -i --http2-prior-knowledge -H 'te: trailers' -d x 'a?trailer=grpc-status:7'", "grpc-status: 7");
    swarm.says("head -c 20000000 /dev/zero | get -T - a", "length=20000000");
    swarm.websocket(1, "a").check_echo();

    let header = "PROXY TCP6 2001:db8::1 2001:db8::2 5 6";
    let answer = swarm.connect(1, 80, format!("{header}\r\nGET / HTTP/1.0\r\nHost: a\r\n\r\n").as_bytes()).rest();
    assert!(answer.contains(r#"> forwarded: for="[2001:db8::1]";host="a";proto=http"#), "{answer}");
    let mut raw = swarm.connect(1, 7000, format!("{header}\r\n").as_bytes());
    assert_eq!(raw.line(), header);
    raw.check_echo();
    assert_eq!(swarm.connect(1, 7001, b"").rest(), "");
}

#[test]
fn requests_are_balanced_stuck_weighted_mirrored_and_repeated() {
    let Some(swarm) = Swarm::start(1, 1) else { return };
    for (name, replicas) in [("a", 3), ("b", 1)] {
        let own = format!("-l traefik.http.services.{name}.loadbalancer");
        swarm.create(name, replicas, &format!("{own}.server.port=80 {own}.sticky.cookie.httponly=true"));
    }
    let routers = ["canary", "mirror", "both", "checked"]
        .map(|name| format!("'http.routers.{name}.rule=Host(`{name}`)' http.routers.{name}.service={name}"));
    let services = "canary.weighted.services[0].name=a canary.weighted.services[0].weight=9 canary.weighted.services[1].name=b \
        mirror.mirroring.service=a mirror.mirroring.mirrors[0].name=b mirror.mirroring.mirrors[0].percent=25 \
        both.loadbalancer.servers[0].url=http://a both.loadbalancer.servers[1].url=http://b \
        checked.loadbalancer.servers[0].url=http://a checked.loadbalancer.servers[1].url=http://b \
        checked.loadbalancer.healthcheck.path=/?only=b";
    let services: String = services.split(' ').map(|option| format!(" 'http.services.{option}'")).collect();
    swarm.sh(&format!("skep proxy set {}{services}", routers.join(" "))).ok();

    let tasks = "grep ^task | sort -u | wc -l";
    swarm.soon(&format!("get 'a/[1-3]' | {tasks}"), "3");
    swarm.soon(&format!("TO=$NODE2 get 'a/[1-3]' | {tasks}"), "3");
    swarm.says(&format!("(get -c jar a; TO=$NODE2 get -b jar 'a/[1-9]') | {tasks}"), "1");
    swarm.says("get -i -b _a=1 a", "; Path=/; HttpOnly");
    swarm.soon("get 'checked/[1-8]' | grep -c name=b", "8");
    assert_eq!(swarm.sh("get 'canary/[1-50]' | grep -c name=b").ok(), "5");
    swarm.says("get -d x 'mirror/logged?[1-100]' | grep -c name=a", "100");
    swarm.soon("docker service logs b | grep -c logged", "25");
    swarm.says("get 'both/[1-8]?drop=b' | grep -c name=a", "8");
    swarm.says("get -X POST 'both/[1-8]?drop=b'", "Bad Gateway");

    swarm
        .sh("skep proxy set http.routers.both.middlewares=one http.middlewares.one.inflightreq.amount=1 \
        http.middlewares.one.inflightreq.sourcecriterion.requestheadername=X http.routers.both.rule='Host(`one`)'")
        .ok();
    swarm.soon("get one", "name=");
    let open = swarm.websocket(1, "one");
    swarm.says("get one", "Too Many Requests");
    drop(open);
    swarm.soon("get one", "name=");
    swarm.sh("docker service scale -d b=0").ok();
    swarm.soon("get b", "no available server");
    swarm.says("get 'canary/[1-20]' | grep -c name=a", "20");
}

#[test]
fn requests_are_logged_counted_and_traced() {
    let lab = Lab::host(&["--metrics-addr=0.0.0.0:9323"]);
    lab.docker(1, &format!("swarm init --advertise-addr {}", lab.address(1))).ok();
    let Some(swarm) = Swarm::of(lab) else { return };
    swarm.sh("skep proxy set accesslog.filepath=$PWD/log requestid tracecontext").ok();
    swarm.create("a", 1, "-l traefik.http.services.a.loadbalancer.server.port=80");
    swarm.soon("get a", "> traceparent: 00-");
    swarm.says("get -i -A 'x\"y' -H 'X-Request-Id: 7' -X ODD 'a?status=204'", "X-Request-Id: 7");
    swarm.soon("cat log", r#"+0000] "ODD /?status=204 HTTP/1.1" 204 0 "-" "x\"y" "#);
    let labels = r#"{router="a@swarm",service="a@swarm",code="204",method="EXTENSION_METHOD",protocol="http"}"#;
    swarm.says("get a:9323/metrics", &format!("traefik_router_requests_total{labels} 1\n"));
    swarm.sh("skep proxy set accesslog.format=json; rm log").ok();
    swarm.soon("get -H 'traceparent: 00-abc-1-01' a; cat log", r#""TraceId":"abc","entryPointName":"web""#);
    swarm.sh("skep proxy set accesslog.filepath=/dev/full requestid=false").ok();
    swarm.soon("get a | grep -c -e name=a -e x-request-id", "1");
}

#[test]
fn a_task_learns_its_visitors_address_behind_a_middleware() {
    let Some(shell) = skep_e2e::shell::Shell::of(Lab::swarm(1, 0)) else { return };
    let middleware = "-l traefik.http.middlewares.frame.headers.framedeny=true -l skep.http.middlewares=frame";
    shell
        .sh(&format!("docker service create -d --name web -l skep.http=http://web.test {middleware} skep/whoami"))
        .ok();
    shell.soon("get web.test", "Hostname");
    let answer = shell.sh("get -i web.test").ok().to_lowercase();
    assert!(answer.contains("x-frame-options: deny"), "{answer}");
    assert!(answer.contains(&format!("x-forwarded-for: {}", shell.lab.machine_address())), "{answer}");
}
