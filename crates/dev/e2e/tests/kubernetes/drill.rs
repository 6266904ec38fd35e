//! Disaster recovery test: a web shop that is defined by Kubernetes objects is restored on one empty host.
//!
//! The test restores the shop twice. The first restore is a rehearsal, while the original shop still runs. The second
//! restore follows the loss of all of the original hosts.

use skep_e2e::Lab;
use skep_e2e::database::image;

use crate::deploy::project::{Project, has};
use crate::kubernetes::cluster::Cluster;

const SHOP: &str = r#"
services:
  db:
    image: postgres:debian
    user: "1000"
    command: /bin/entrypoint
    volumes: ["data:/data"]
    healthcheck: {test: "$PSQL -h 127.0.0.1 -c select", interval: 1s, retries: 100}
    deploy: {placement: {constraints: [node.role == worker, node.hostname == node2]}}
  migrate:
    image: postgres:debian
    command: $PSQL -h db -c 'create table orders (id serial)'
    depends_on: {db: {condition: service_healthy}}
  web:
    build: web
    init: true
    environment: [PSQL]
    secrets: [word]
    volumes: ["./photos:/www/photos:ro"]
    labels: {skep.http: shop.test}
    depends_on: {migrate: {condition: service_completed_successfully}}
  report:
    image: busybox
    command: sh -c 'echo run >>/reports/log; wc -l /reports/log'
    volumes: ["reports:/reports"]
    labels: {skep.cron: "@yearly"}
volumes: {data: , reports: }
secrets: {word: {file: word}}
"#;
const DOCKERFILE: &str = "FROM postgres:debian\nCOPY --chmod=755 orders /www/cgi-bin/\nCMD httpd -f -h /www";
/// A POST adds an order.
const ORDERS: &str = r#"#!/bin/sh
echo
[ $REQUEST_METHOD = GET ] || $PSQL -h db -qc 'insert into orders default values'
echo "$(cat /run/secrets/word): $($PSQL -h db -Atc 'select count(*) from orders') orders""#;
const CACHE: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: cache}
spec:
  replicas: 2
  selector: {matchLabels: {app: cache}}
  template:
    metadata: {labels: {app: cache}}
    spec:
      nodeSelector: {kubernetes.io/hostname: node2}
      containers:
      - {name: main, image: busybox, command: [sleep, 1d], volumeMounts: [{name: data, mountPath: /data}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
";
const VISIT: &str = "get --cacert ca.pem https://shop.test/cgi-bin/orders";
const CERTIFICATE: &str = "openssl s_client -connect ${TO:-$NODE1}:443 -servername shop.test </dev/null | openssl x509";
const TARGET_FILES: &str = "find target -printf '%p %T@\\n' | sort";
const RECOVER: &str = "skep backup recover $PWD/target --recovery-key-file key --advertise-addr $NODE3 --wait 60s";

/// Returns a script for the host that recovers.
fn on_spare(script: &str) -> String {
    format!("export DOCKER_HOST=$HOST3 TO=$NODE3; {script}")
}

/// Hosts 1 and 2 run the shop. Host 3 has nothing.
fn production() -> Cluster {
    let lab = Lab::hosts(3);
    lab.docker(1, &format!("swarm init --advertise-addr {}", lab.address(1))).ok();
    let token = lab.docker(1, "swarm join-token -q worker").ok();
    lab.docker(2, &format!("swarm join --token {token} {}", lab.address(1))).ok();
    lab.docker_with_input(1, &["import", "-", image::NAME], &image::archive(&["bin/psql"])).ok();
    let cluster = Cluster::of(lab);
    let shop = Project::new(&cluster, "shop", SHOP);
    shop.write(".env", &format!("PSQL='{}/bin/psql -U postgres'", image::installation().display()));
    for (file, text) in
        [("web/Dockerfile", DOCKERFILE), ("web/orders", ORDERS), ("word", "honey"), ("cache.yaml", CACHE)]
    {
        shop.write(file, text);
    }
    shop.sh("mkdir photos; head -c 5000000 /dev/urandom >photos/big; docker -H $HOST3 rmi busybox").ok();
    shop.deploy(0);
    shop.sh("skep schedule run shop_report; kubectl apply -f cache.yaml; kubectl rollout status sts/cache").ok();
    cluster.sh("for pod in cache-0 cache-1; do kubectl exec $pod -- touch /data/of-$pod; done").ok();
    cluster.sh("docker service create -d --name tick --label 'skep.cron=@every 1m' busybox true").ok();
    cluster.sh("ln -s $OTHER_DISK target; skep backup target set $PWD/target --schedule @yearly >key").ok();
    cluster.soon(&format!("skep proxy ca >ca.pem; {VISIT}"), "honey: 0 orders");
    cluster
}

fn order_and_back_up(cluster: &Cluster) {
    cluster.sh(&format!("for _ in 1 2 3 4 5; do {VISIT} -d ''; done; skep backup now")).ok();
    let states =
        "echo [$(skep backup status --format '{{.Protection}} {{.TestRestore}}' | grep -cv '^protected.*ago')]";
    cluster.soon(states, "[0]");
    // A host that dies in the upkeep leaves a lock, for which the next backup waits 100 seconds.
    let runs = "curl -sS --unix-socket ${HOST1#unix://} http://skep/skep/backup-runs";
    cluster.soon(&format!(r#"echo [$({runs} | grep -c '"EndedAt":""')]"#), "[0]");
}

fn assert_is_back(cluster: &Cluster, orders: usize, certificate: &str) {
    cluster.soon(&on_spare(VISIT), &format!("honey: {orders} orders"));
    assert_eq!(cluster.sh(&on_spare(CERTIFICATE)).ok(), certificate);
    cluster.sh(&on_spare("get --cacert ca.pem https://shop.test/photos/big | cmp - shop/photos/big")).ok();
    cluster.says(&on_spare("skep schedule run shop_report; docker service logs shop_report"), "2 /reports/log");
    for pod in ["cache-0", "cache-1"] {
        cluster.sh(&format!("kubectl --server https://$NODE3:6443 exec {pod} -- ls /data/of-{pod}")).ok();
    }
    assert_eq!(cluster.sh(&on_spare("docker ps -aq -f name=migrate")).ok(), "", "the migration has run again");
}

#[test]
fn one_command_brings_the_shop_back_as_a_rehearsal_and_after_the_loss_of_all_hosts() {
    let cluster = production();
    let certificate = cluster.sh(CERTIFICATE).ok();
    order_and_back_up(&cluster);

    let files = cluster.sh(TARGET_FILES).ok();
    has(&cluster.sh(&on_spare(RECOVER)).ok(), &["node3 takes the place of node1, node2", "Everything is back"]);
    assert_is_back(&cluster, 5, &certificate);
    cluster.sh(&on_spare(&format!("{VISIT} -d ''; skep backup now"))).fails("rehearsal");
    assert_eq!(cluster.sh(TARGET_FILES).ok(), files, "the rehearsal has written to the target");
    assert_eq!(cluster.sh(&on_spare("docker ps -aq -f name=tick")).ok(), "", "the rehearsal has run a schedule");
    cluster.says(VISIT, "honey: 5 orders");

    order_and_back_up(&cluster);
    cluster.sh("skep lab kill --name $LAB node1; skep lab kill --name $LAB node2").ok();
    cluster.sh(&on_spare(&format!("{RECOVER} --production"))).fails("may be older");
    // The command and the daemon end while the data is on its way.
    let first_try = skep_e2e::Following::start(cluster.script(&on_spare(&format!("{RECOVER} --production --force"))));
    first_try.await_text("takes the place");
    cluster.lab.kill_daemon(3);
    drop(first_try);
    cluster.soon(&on_spare(&format!("{RECOVER} --production")), "Everything is back");
    assert_is_back(&cluster, 10, &certificate);
    cluster.sh(&on_spare("skep backup now")).ok();
}
