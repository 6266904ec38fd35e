//! Tests that Kubernetes objects get TLS certificates from pebble, the test server of Let's Encrypt. The objects
//! include the custom resources of cert-manager and Traefik.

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

#[test]
fn the_kinds_of_cert_manager_and_traefik_work_without_their_operators() {
    let cluster = Cluster::new(1, 1);
    let _servers = start_pebble(&cluster);
    let manifests = include_str!("built_in_kinds.yaml").replace("MACHINE", &cluster.lab.machine_address().to_string());
    cluster.apply(&manifests.replace("BUNDLE", cluster.sh("base64 -w0 ca.pem").ok().trim()));
    cluster.apply(&application("blue", 8080));
    cluster.sh("kubectl scale deploy/blue --replicas 2").ok();
    cluster.sh("kubectl wait --for condition=Ready --timeout 90s clusterissuers,issuers,certificates,pods --all").ok();

    // A pod has the client's certificate, with the key in cert-manager's encoding.
    cluster.sh("for file in ca.crt tls.crt tls.key; do kubectl exec client -- cat /tls/$file >$file; done").ok();
    cluster.says("head -1 tls.key", "BEGIN EC PRIVATE KEY");
    cluster.says("openssl x509 -in tls.crt -noout -subject -nameopt compat", "/O=shop/CN=ann");
    cluster.soon("get --cacert ca.crt --cert tls.crt --key tls.key https://private.test", "blue");
    assert!(!cluster.sh("get --cacert ca.crt https://private.test").stdout.contains("blue"));

    // One order has both names. The Ingress asks the IngressRoute about its clients, and leads to an external name.
    let get = "TO=$NODE2 get -i --cacert root.pem";
    cluster.soon(&format!("{get} -u ann:word https://shop.test/auth/x"), "GET /x");
    cluster.says(&format!("{get} -u ann:wrong https://shop.test/page"), " 401");
    cluster.says(&format!("{get} -u ann:word https://shop.test/page"), "GET /page");
    cluster.says(&format!("{get} https://www.shop.test/page"), "https://shop.test/page");
    let pods_for = |query| format!("{get} -u ann:word 'https://shop.test/?{query}' | grep ^Hostname | sort -u | wc -l");
    cluster.soon(&pods_for("user=[1-30]"), "2");
    cluster.says(&pods_for("user=1&page=[1-10]"), "1");
    cluster.sh("kubectl delete middlewares.traefik.io password").ok();
    cluster.soon(&format!("{get} -u ann:word https://shop.test/page"), " 500");

    cluster.sh("kubectl delete secret client").ok();
    cluster.soon("kubectl exec client -- cat /tls/tls.crt >new.crt; cmp tls.crt new.crt || true", "differ");
    cluster.says("openssl verify -CAfile ca.crt new.crt", "OK");

    cluster.sh(r#"kubectl patch clusterissuer pebble --type merge -p '{"spec": {"acme": {"caBundle": null}}}'"#).ok();
    cluster.await_value("clusterissuer pebble", "{.status.conditions[0].reason}", "Failed");
}
