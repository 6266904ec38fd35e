//! Tests of moving from a real Traefik to the built-in proxy, and of routes that come from the labels of standalone
//! containers (`docker run`).

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use skep_e2e::load::Load;
use skep_e2e::{LATER, eventually};

use crate::proxy::swarm::Swarm;
use crate::proxy::tls::AUTHORITY;

const STATIC: &str = "\u{feff}global: {checkNewVersion: false}\r
entryPoints:\r
  web: {address: ':8000'}\r
  secure: {address: ':8443', http: {tls: {certResolver: le}}}\r
providers: {file: {filename: /dynamic.toml}}\r
certificatesResolvers: {le: {acme: {storage: /acme.json, caServer: 'https://127.0.0.1:9/dir', tlsChallenge: {}}}}\r
";

const DYNAMIC: &str = "[http.routers.site]
rule = 'Host(`site.test`)'
service = 'site'
middlewares = ['mark']
[http.middlewares.mark.headers.customResponseHeaders]
X-Mark = 'file'
[[http.services.site.loadBalancer.servers]]
url = 'http://web'
";

const ACME_JSON: &str = r#"printf '{"le": {"Account": null, "Certificates": [{"domain": {"main": "site.test"}, "certificate": "%s", "key": "%s", "Store": "default"}]}}' \
    $(openssl x509 -in site | base64 -w0) $(openssl pkey -in site | base64 -w0) >acme.json"#;

/// Each request has a connection of its own, and so meets whoever has the port at that moment.
fn request(host: SocketAddr) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&host, LATER)?;
    stream.set_read_timeout(Some(LATER))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: site.test\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    if response.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(io::Error::other(response)) }
}

#[test]
fn traefik_is_taken_over_and_given_back_without_a_lost_request_or_a_new_certificate() {
    let Some(swarm) = Swarm::start(1, 1) else { return };
    swarm.sh("command -v traefik").ok();
    swarm.write("traefik.yml", STATIC);
    swarm.write("dynamic.toml", DYNAMIC);
    swarm.sh(&format!("{AUTHORITY}; bundle site DNS:site.test; {ACME_JSON}; chmod 600 acme.json")).ok();
    swarm.create("web", 1, "");
    let bind = |source: &str, target: &str| format!("--mount type=bind,src={source},dst={target}");
    let mounts = [
        ("$(command -v traefik)", "/traefik"),
        ("/lib", "/lib,ro"),
        ("/lib64", "/lib64,ro"),
        ("$PWD/acme.json", "/acme.json"),
    ];
    let mounts = mounts.map(|(source, target)| bind(source, target)).join(" ");
    swarm.sh(&format!(
        "docker config create static traefik.yml; docker secret create dynamic dynamic.toml
        docker service create -d --no-resolve-image --name edge --network net --constraint node.hostname==node2 {mounts} \
            --config src=static,target=/etc/traefik/traefik.yml --secret src=dynamic,target=/dynamic.toml \
            -p 80:8000 -p mode=host,published=443,target=8443 --entrypoint /traefik echo"
    )).ok();
    swarm.soon("TO=$NODE2 get --cacert ca.pem https://site.test", "name=web");
    swarm.soon("get site.test", "name=web");
    swarm.says("skep proxy take-over --dry-run", "certificate site.test");
    swarm.sh("skep proxy take-over").fails("use --yes");

    let hosts = [1, 2].map(|node| format!("{}:80", swarm.lab.address(node)).parse().unwrap());
    let load = Load::start(4, Duration::from_millis(2), &hosts, request);
    let check = |what: &str, server: &str| {
        let (seen, _) = load.so_far();
        eventually(LATER, what, || load.so_far().0 > seen + 50);
        assert_eq!(load.so_far().1, [""; 0], "{what}");
        let answer =
            swarm.sh("TO=$NODE2; get -i site.test; get -i --cacert ca.pem https://site.test").ok().to_lowercase();
        assert_eq!(answer.matches("x-mark: file").count(), 2, "{answer}");
        assert_eq!(
            answer.matches("x-forwarded-server: node2").count(),
            if server == "skep" { 2 } else { 0 },
            "{answer}"
        );
    };
    swarm.says("skep proxy take-over --yes 2>&1", "1 with the same certificate");
    check("the switch", "skep");
    swarm.sh("skep proxy take-over --undo").ok();
    check("the way back", "Traefik");
    swarm.sh("skep proxy take-over --yes; docker service rm edge").ok();
    swarm.soon("docker service ls -q | wc -l", "1");
    check("Traefik's removal", "skep");
    swarm.says("skep proxy certificates | grep site.test", "https://127.0.0.1:9/dir");
}

#[test]
fn a_plain_traefik_on_a_worker_keeps_its_ports_if_a_route_fails_in_the_proxy() {
    let Some(swarm) = Swarm::start(1, 1) else { return };
    swarm.sh("command -v traefik").ok();
    // This server is in Traefik's own network namespace, where the proxy does not find it.
    swarm.write("dynamic.toml", &DYNAMIC.replace("http://web", "http://127.0.0.1:81"));
    swarm
        .sh("export DOCKER_HOST=$HOST2
        docker run -d --name edge -p 80:8000 -v $(command -v traefik):/traefik -v /lib:/lib:ro -v /lib64:/lib64:ro \
            -v $PWD/dynamic.toml:/dynamic.toml --entrypoint /traefik echo --global.checkNewVersion=false \
            --entryPoints.web.address=:8000 --providers.file.filename=/dynamic.toml
        docker run -d --network container:edge skep/whoami --port 81")
        .ok();
    swarm.soon("TO=$NODE2 get site.test", "Hostname");
    let said = swarm.sh("skep proxy take-over --yes --node node2 edge").fails("the ports stay with Traefik");
    assert!(said.contains("answered 200 through Traefik, and 502 through the proxy"), "{said}");
    swarm.says("TO=$NODE2 get site.test", "Hostname");
}

#[test]
fn a_container_is_routed_on_its_host_and_a_worker_takes_no_route_of_a_service() {
    let Some(swarm) = Swarm::start(1, 1) else { return };
    let run = format!("docker -H unix://{} run -d --expose 80", swarm.lab.socket(2));
    let rule =
        "-l 'traefik.http.routers.own.rule=Host(`own`) || Host(`shop`)' -l traefik.http.routers.own.priority=999";
    swarm.sh(&format!("{run} --name own -e NAME=own {rule} echo $SERVER")).ok();
    swarm.soon("TO=$NODE2 get own", "name=own");
    swarm.says("get own", "curl: (7)");
    swarm.says("skep proxy ls", "own:node2");
    swarm.create("shop", 1, "-l skep.http=http://shop");
    swarm.soon("TO=$NODE2 get shop", "name=shop");
    swarm.sh("skep proxy set providers.docker.trustedNodes=$(docker node inspect -f '{{.ID}}' node2)").ok();
    swarm.soon("TO=$NODE2 get shop", "name=own");
    swarm
        .sh("docker run -d --name near --network net --expose 80 -e NAME=near -l traefik.enable=true echo $SERVER")
        .ok();
    swarm.soon("get near", "name=near");
    swarm.soon("docker rm -f near; get near", "404");
}
