//! Tests of TLS in the built-in proxy without ACME: certificates that the swarm issues or a user supplies, client
//! certificates, and TLS from the proxy to the backends.

use skep_e2e::Following;

use crate::proxy::swarm::Swarm;

/// Makes the authority `ca.pem`, and the function `bundle FILE NAMES`.
pub(crate) const AUTHORITY: &str = r#"new='openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'
    $new -subj /CN=ca -keyout ca.key -out ca.pem
    docker secret create -l skep.proxy=file ca.pem ca.pem
    bundle() {
        $new -subj /CN=$1 -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext "subjectAltName=$2" -keyout - >$1
    }"#;

#[test]
fn every_host_serves_local_and_own_certificates_and_checks_clients() {
    let Some(swarm) = Swarm::start(1, 1) else { return };
    swarm.sh("skep proxy ca").fails("there is no authority yet");
    swarm.create("a", 1, "-l skep.http=https://a.localhost,a.own.test");
    swarm.soon("skep proxy ca >local.pem; TO=$NODE2 get -L --cacert local.pem a.localhost", "x-forwarded-proto: https");
    assert_eq!(swarm.sh("docker secret ls -q").ok(), "");

    swarm.sh(&format!("{AUTHORITY}; bundle own 'DNS:*.own.test'; bundle client DNS:client")).ok();
    let create = "docker secret create -l skep.proxy=certificate own -";
    swarm.sh(&format!("{create} <ca.pem")).fails("there is no unencrypted private key");
    swarm.sh(&format!("cat ca.key own | {create}")).fails("the key does not fit the first certificate");
    swarm.sh(&format!("sed 's/$/\r/' own | {create}")).ok();
    swarm.soon("TO=$NODE2 get --cacert ca.pem https://a.own.test", "name=a");
    swarm.says("skep proxy certificates", "secret own");

    swarm
        .sh("skep proxy set tls.options.staff.clientauth.cafiles=ca.pem tls.options.staff.minversion=VersionTLS13 \
        tls.options.default.snistrict http.middlewares.who.passtlsclientcert.pem")
        .ok();
    swarm.create(
        "b",
        1,
        "-l 'traefik.http.routers.b.rule=Host(`b.own.test`)' -l traefik.http.routers.b.middlewares=who \
        -l traefik.http.routers.b.tls.options=staff@file -l traefik.http.services.b.loadbalancer.server.port=80",
    );
    swarm.soon("get -k -E client https://b.own.test", "> x-forwarded-tls-client-cert: MII");
    swarm.sh("get -k https://b.own.test").fails("curl:");
    swarm.sh("get -k -E client --tls-max 1.2 https://b.own.test").fails("alert");
    swarm.says("get -k -H 'Host: b.own.test' https://a.own.test", "Misdirected Request");
    swarm.sh("get -k https://unknown.test").fails("alert");

    let key = swarm.sh("sed -n 3p own").ok();
    for node in [1, 2] {
        let search = format!("cd {}/swarm; grep -rlF -e '{key}' | cat", swarm.lab.data_root(node).display());
        assert_eq!(swarm.sh(&search).ok(), "");
    }
    swarm.lab.lab(&["kill", "node1"]).ok();
    swarm.lab.lab(&["start", "node1"]).ok();
    swarm.soon("get --cacert local.pem https://a.localhost", "name=a");
}

#[test]
fn tls_is_passed_through_ended_or_spoken_to_servers() {
    let Some(swarm) = Swarm::start(1, 0) else { return };
    swarm.sh(&format!("{AUTHORITY}; bundle server DNS:through.test")).ok();
    let _server = Following::start(swarm.script("exec openssl s_server -www -cert server -accept $MACHINE:8443"));
    swarm.create(
        "a",
        1,
        "-l 'traefik.tcp.routers.a.rule=HostSNI(`ended.test`)' -l traefik.tcp.routers.a.tls.certresolver=local \
        -l traefik.tcp.services.a.loadbalancer.server.port=80",
    );
    swarm.sh("skep proxy set 'tcp.routers.t.rule=HostSNI(`*`)' tcp.routers.t.tls.passthrough tcp.routers.t.service=t \
        tcp.services.t.loadbalancer.servers[0].address=$MACHINE:8443 'http.routers.s.rule=Host(`s`)' http.routers.s.tls \
        http.routers.s.service=s http.services.s.loadbalancer.servers[0].url=https://$MACHINE:8443").ok();
    swarm.soon("get --cacert ca.pem https://through.test", "s_server");
    swarm.soon("skep proxy ca >local.pem; get --cacert local.pem https://ended.test", "name=a");
    for trust in ["insecureskipverify", "rootcas=ca.pem serverstransport.servername=through.test"] {
        swarm.soon("get -k https://s", "Bad Gateway");
        swarm.sh(&format!("skep proxy set serverstransport.{trust}")).ok();
        swarm.soon("get -k https://s", "s_server");
        swarm.sh("skep proxy unset serverstransport").ok();
    }
}
