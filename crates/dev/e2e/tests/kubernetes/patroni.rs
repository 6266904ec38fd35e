//! Tests that a PostgreSQL cluster, replicated by Patroni, loses no row under faults. The faults are the same as in the
//! tests of a single PostgreSQL server.

use std::time::Instant;

use skep_e2e::database::{Database, Fault, image};
use skep_e2e::{LATER, Lab, copy_program, eventually};

use crate::kubernetes::cluster::Cluster;

const MANIFEST: &str = include_str!("../../../../../examples/patroni/patroni.yaml");
const PROGRAMS: [&str; 8] = [
    "bin/pg_ctl",
    "bin/pg_controldata",
    "bin/pg_basebackup",
    "bin/pg_isready",
    "bin/pg_rewind",
    "bin/pg_waldump",
    "bin/psql",
    "lib/libpqwalreceiver.so",
];

#[test]
fn patroni_loses_no_row_and_its_old_primaries_rejoin() {
    let cluster = Cluster::of(Lab::up(&["--managers", "3", "--workers", "4", "--disk", "3G", "--disk-type", "ext4"]));
    // The faults hit the primary's host, and the test needs the managers to watch them.
    cluster.sh("kubectl cordon node1 node2 node3").ok();
    import_image(&cluster);
    cluster
        .sh("kubectl create secret generic db $(printf -- '--from-literal %s=hunter2 ' postgres replicator patroni)")
        .ok();
    // The writer is outside the swarm, and knows no passwords.
    let trusted = format!("- host all postgres {}/32 trust\n      - local", cluster.lab.machine_address());
    cluster.apply(&MANIFEST.replace("ClusterIP", "LoadBalancer").replace("- local", &trusted));
    await_members(&cluster);
    cluster.says("kubectl exec db-0 -- patronictl list", "Leader");
    let database = Database::connect(&cluster.lab);

    // These outages last until another member takes writes.
    for is_power_failure in [true, false] {
        let host = format!("node{}", await_members(&cluster));
        cluster.lab.lab(&[if is_power_failure { "kill" } else { "partition" }, &host]).ok();
        let begun = Instant::now();
        let rows = database.assert_whole();
        eprintln!("without {host}, writes went on after {:.0?} with all {rows} committed rows", begun.elapsed());
        let repair: &[&str] = if is_power_failure { &["start", &host] } else { &["heal"] };
        cluster.lab.lab(repair).ok();
    }
    let seed = std::env::var("SKEP_E2E_SEED").map_or(1, |text| text.parse().expect("a number"));
    let mut node = await_members(&cluster);
    for fault in Fault::seeded(seed) {
        eprintln!("seed {seed}: {fault:?} on node{node}");
        inflict(&cluster, fault, node);
        node = await_members(&cluster);
        eprintln!("all {} committed rows are there", database.assert_whole());
    }
}

/// Adds this machine's Python and the packages in `SKEP_E2E_PATRONI` to the image of PostgreSQL.
fn import_image(cluster: &Cluster) {
    let folder = cluster.folder.path();
    std::fs::write(folder.join("postgres.tar"), image::archive(&PROGRAMS)).expect("a file");
    let python = "/usr/lib/$(readlink /usr/bin/python3) /usr/lib/python3/dist-packages/psycopg2*";
    cluster
        .sh(&format!(
            r#"mkdir root; tar -xf postgres.tar -C root; chmod 1777 root/tmp
            tar -c --exclude='config-3*' {python} /usr/lib/locale/C.utf8 | tar -xC root
            cp -a "${{SKEP_E2E_PATRONI:?run ./test}}/usr" root"#
        ))
        .ok();
    for program in cluster.sh(&format!("find {python} -type f -name '*.so'; echo /usr/bin/python3")).ok().lines() {
        copy_program(&folder.join("root"), program);
    }
    let path = format!("{}/bin:/usr/bin:/bin", image::installation().display());
    cluster.sh(&format!("tar -cC root . | docker import -c 'ENV PATH={path}' - patroni:15")).ok();
}

/// Waits until the set is at rest, and two replicas stream from the primary. Returns the primary's host.
/// Patroni promotes only the standby that it has recorded, and PostgreSQL calls one `sync` before that.
#[track_caller]
fn await_members(cluster: &Cluster) -> usize {
    let script = r#"kubectl rollout status --timeout 10s statefulset db >/dev/null
        primary=$(kubectl get endpoints db -o jsonpath={.metadata.annotations.leader})
        standby=$(kubectl get endpoints db-sync -o jsonpath={.metadata.annotations.sync_standby})
        echo $(timeout 20 kubectl exec "$primary" -- psql -h /tmp -U postgres -Atc "select sync_state from pg_stat_replication
            where state = 'streaming' and reply_time > now() - interval '11s'
            and (sync_state = 'async' or application_name = '$standby') order by 1")
        kubectl get pod "$primary" -o jsonpath={.spec.nodeName}"#;
    let mut host = None;
    eventually(LATER * 8, "two replicas follow the primary", || {
        host = cluster.sh(script).stdout.strip_prefix("async sync\nnode").and_then(|number| number.trim().parse().ok());
        host.is_some()
    });
    host.expect("eventually saw it")
}

/// Does by kubectl what [`Fault::inflict`] does to a Docker service.
fn inflict(cluster: &Cluster, fault: Fault, node: usize) {
    let keep_away = |begin: String, end: String| {
        cluster.sh(&begin).ok();
        eventually(LATER * 4, "all members are on other nodes", || {
            let nodes = cluster.get("pods", "{..spec.nodeName}");
            nodes.split_whitespace().filter(|name| *name != format!("node{node}")).count() == 3
        });
        cluster.sh(&end).ok();
    };
    match fault {
        Fault::Drain => {
            keep_away(format!("kubectl drain node{node} --timeout 300s"), format!("kubectl uncordon node{node}"))
        }
        Fault::ChangedConstraint => keep_away(
            format!("kubectl taint node node{node} away:NoExecute"),
            format!("kubectl taint node node{node} away-"),
        ),
        _ => super::storage::inflict(cluster, fault, node),
    }
}
