//! Tests that `skep doctor --swarm` reports everything that the swarm exposes, such as a database's port.

use crate::deploy::project::{Project, has};
use crate::operations::setup::{CREATE, swarm};

#[test]
fn the_doctor_names_each_open_door_until_it_is_closed() {
    const SHOP: &str = "
services:
  db: {image: skep/whoami, ports: ['0.0.0.0:15432:5432']}
  local: {image: skep/whoami, ports: ['127.0.0.1:6379:6379', '8095:80']}
  agent: {image: skep/whoami, volumes: ['/var/run/docker.sock:/s:ro']}
  vpn: {image: skep/whoami, privileged: true}";
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    shop.exits(0, "skep token create endless; skep token create brief --ttl 1h");
    let report = shop.exits(1, "skep doctor --swarm");
    has(&report, &["Port 15432 leads to PostgreSQL", "shop_agent", "shop_vpn", "ada", "skep token rm endless"]);
    assert_eq!(report.matches("->").count(), 5, "{report}");
    shop.exits(0, "skep stack rm shop; skep token rm endless; skep account rm ada");
    shell.soon("skep doctor --swarm && echo well", "well");
}

#[test]
fn the_doctor_finds_databases_on_the_hosts_network_and_behind_tcp_routes() {
    let Some(shell) = swarm(1, 0) else { return };
    shell
        .sh("docker network create -d overlay back
             create='docker service create -d --no-resolve-image --replicas 0'
             $create --network host redis
             $create --network back -l traefik.enable=true -l 'traefik.tcp.routers.db.rule=HostSNI(`db.test`)' \
                 -l traefik.tcp.routers.db.tls=true -l traefik.tcp.services.db.loadbalancer.server.port=5432 busybox")
        .ok();
    has(&shell.sh("skep doctor --swarm").stdout, &["on the network host", "Port 443 leads to PostgreSQL"]);
}

#[test]
fn a_databases_port_answers_only_on_the_hosts_loopback() {
    const SHOP: &str = "
services:
  db: {image: busybox, command: 'sh -c \"echo rows >index.html; httpd -p 81; httpd -f -p 5432\"', stop_signal: KILL,
       ports: ['5432:5432', '8081:81']}";
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    for said in [shop.deploy(0), shop.exits(0, "skep ps"), shop.exits(0, "skep explain db")] {
        has(&said, &["so it is private", "`0.0.0.0:5432:5432` opens it"]);
    }
    shell.soon("curl -s $NODE1:8081", "rows");
    assert_ne!(shell.sh("curl -s -m 5 $NODE1:5432").code, 0);
    assert_eq!(shell.lab.on(1, &["curl", "-sS", "--noproxy", "*", "http://127.0.0.1:5432"]).ok(), "rows");

    shell.sh(&format!("{CREATE} --name stranger -p 8082:80 busybox sleep 1d")).ok();
    let from_stranger = "address=$(docker inspect shop_db.1 -f '{{.NetworkSettings.Networks.ingress.IPAddress}}')
        docker exec stranger.1 wget -qO- $address:5432 2>&1";
    shell.soon(from_stranger, "refused");
}
