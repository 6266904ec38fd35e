//! Certificates for Ingresses from pebble, the test server of Let's Encrypt.

use serde_json::json;
use skep_e2e::Following;

use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::routes::application;

/// pebble's own certificate, which the swarm trusts.
const TRUST: &str = "new='openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'
    $new -subj /CN=ca -keyout ca.key -out ca.pem
    $new -subj /CN=pebble -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE \
        -addext subjectAltName=IP:$MACHINE -keyout - >server
    docker secret create -l skep.proxy=file ca.pem ca.pem";

/// Starts pebble, and a name server that gives every name the worker's address.
fn start_pebble(cluster: &Cluster) -> [Following; 2] {
    let machine = cluster.lab.machine_address();
    let config = json!({"pebble": {
        "listenAddress": format!("{machine}:14000"), "managementListenAddress": format!("{machine}:15000"),
        "certificate": "server", "privateKey": "server", "httpPort": 80, "tlsPort": 443,
    }});
    cluster.write("pebble.json", &config.to_string());
    cluster.sh(TRUST).ok();
    let servers = [
        "exec env PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver $MACHINE:8053",
        "exec pebble-challtestsrv -defaultIPv4 $NODE2 -defaultIPv6= -http01= -https01= -tlsalpn01= \
            -dns01 $MACHINE:8053 -management $MACHINE:8055",
    ];
    let servers = servers.map(|script| Following::start(cluster.script(script)));
    cluster.soon("TO=$MACHINE; get names:8055; get -k https://pebble:15000/roots/0 | tee root.pem", "BEGIN");
    servers
}

#[test]
fn an_ingress_gets_its_certificate_from_the_resolver_that_its_issuer_names() {
    let cluster = Cluster::new(1, 1);
    let [pebble, _names] = start_pebble(&cluster);
    for (resolver, challenge) in [("default", "tlschallenge"), ("letsencrypt", "httpchallenge.entrypoint=web")] {
        let settings = ["caserver=https://$MACHINE:14000/dir", "cacertificates=ca.pem", "email=a@b.test", challenge]
            .map(|setting| format!("certificatesresolvers.{resolver}.acme.{setting}"));
        cluster.sh(&format!("skep proxy set {}", settings.join(" "))).ok();
    }
    cluster.apply(&application("blue", 8080));
    cluster.soon("skep proxy set enabled; TO=$NODE2 get any", "404");

    for (name, annotation) in
        [("named", "cert-manager.io/cluster-issuer=letsencrypt"), ("plain", "kubernetes.io/tls-acme=true")]
    {
        let rule = format!("{name}.test/*=blue:80,tls={name}");
        cluster.kubectl(&["create", "ingress", name, "--rule", &rule, "--annotation", annotation]).ok();
        for host in ["$NODE1", "$NODE2"] {
            cluster.soon(&format!("TO={host} get --cacert root.pem https://{name}.test"), "blue-8080");
        }
    }
    let log = pebble.seen();
    let is_checked_by_http = |name: &str| log.contains(&format!("http://{name}.test:80/.well-known/acme-challenge/"));
    assert!(is_checked_by_http("named") && !is_checked_by_http("plain"), "{log}");
    assert_eq!(log.matches("Issued certificate").count(), 2, "{log}");
}
