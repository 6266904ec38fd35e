//! Tests of behaviour that came with Docker 29.

use serde_json::json;
use skep_e2e::Lab;

#[test]
fn requests_that_came_with_docker_29_are_served() {
    let lab = Lab::swarm(1, 0);
    if lab.is_dockerd() {
        return;
    }
    lab.give_busybox();
    // conformance: works | docker network create --subnet 0.0.0.0/24, ::/96 | any free subnet of that size, for bridges and overlays
    a_subnet_may_give_only_its_size(&lab);
    the_socket_speaks_http2_and_grpc(&lab);
    an_empty_list_of_bindings_publishes_its_port(&lab);

    let container = json!({ "Image": "busybox", "DNSConfig": { "Nameservers": ["127.0.0.1:53"] } });
    let (status, answer) =
        lab.api("POST", "/services/create", &json!({ "TaskTemplate": { "ContainerSpec": container } }));
    assert!(status == 400 && answer.to_string().contains("is not an IP address"), "{answer}");
}

fn a_subnet_may_give_only_its_size(lab: &Lab) {
    for driver in ["bridge", "overlay"] {
        let create = format!("network create -d {driver} --attachable --ipv6");
        lab.docker(1, &format!("{create} --subnet 0.0.0.0/26 --subnet ::/96 small-{driver}")).ok();
        let addresses = lab.docker(1, &format!("run --rm --network small-{driver} busybox ip addr show eth0")).ok();
        let has = |beginning: &str, size: &str| {
            addresses.split_whitespace().any(|word| word.starts_with(beginning) && word.ends_with(size))
        };
        assert!(has("1", "/26") && has("fd", "/96"), "{addresses}");
        lab.docker(1, &format!("{create} --subnet 0.0.0.0/4 huge")).fails("no default pool is as large as a /4");
    }
}

fn the_socket_speaks_http2_and_grpc(lab: &Lab) {
    let curl = "curl -si --http2-prior-knowledge --unix-socket /run/docker.sock";
    let pinged = lab.on(1, &["sh", "-c", &format!("{curl} http://docker/_ping")]).ok();
    assert!(pinged.starts_with("HTTP/2 200") && pinged.ends_with("OK"), "{pinged}");
    // An empty message is five zeros.
    let call =
        "-H 'Content-Type: application/grpc' --data-binary @- http://docker/moby.buildkit.v1.Control/ListWorkers";
    let workers = lab.on(1, &["sh", "-c", &format!("head -c 5 /dev/zero | {curl} {call} | tr -cd '[:print:]'")]).ok();
    assert!(workers.contains("linux") && workers.contains("grpc-status: 0"), "{workers}");
}

fn an_empty_list_of_bindings_publishes_its_port(lab: &Lab) {
    let body = json!({ "Image": "busybox", "Cmd": ["sleep", "1000"], "ExposedPorts": { "80/tcp": {} },
        "HostConfig": { "PortBindings": { "80/tcp": [] } } });
    assert_eq!(lab.api("POST", "/containers/create?name=any", &body).0, 201);
    lab.docker(1, "start any").ok();
    assert!(lab.docker(1, "port any 80").ok().starts_with("0.0.0.0:"));
}
