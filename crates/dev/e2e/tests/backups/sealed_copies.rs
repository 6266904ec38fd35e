//! Tests of sealed copies with real data and networks: `skep deploy --try`, and `skep backup check`.

use skep_e2e::Lab;

use crate::backups::swarm::Swarm;
use crate::deploy::project::{Project, has};
use crate::encrypted::Capture;

/// The database serves its rows, and refuses to start on a damaged file. The migration fails on a row `bad`.
const SHOP: &str = "
services:
  db:
    image: busybox
    init: true
    command: sh -c 'touch /data/rows; ! grep damaged /data/rows && exec httpd -f -h /data'
    volumes: ['data:/data']
    labels: {skep.http: 'http://shop.test'}
    healthcheck: {test: wget -qO- 127.0.0.1/rows, interval: 200ms}
  migrate:
    image: busybox
    command: sh -c '! grep bad /data/rows && echo version-1 >>/data/rows'
    volumes: ['data:/data']
    depends_on: {db: {condition: service_healthy}}
  web:
    image: busybox
    init: true
    command: sleep 1d
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {data: }
";
const TRY: &str = "skep deploy --monitor 500ms --try";
/// The size of a capture file without packets.
const EMPTY_CAPTURE_BYTES: u64 = 24;

fn assert_no_copy_is_left(swarm: &Swarm) {
    let all = "docker service ls; docker network ls; for host in $HOST1 $HOST2; do docker -H $host volume ls; done";
    swarm.soon(
        &format!("{{ {all}; skep volume ls; find target -maxdepth 3; }} | grep -c -e --try- | sed s/^/count=/"),
        "count=0",
    );
}

#[test]
fn a_migration_that_fails_only_on_productions_rows_is_stopped_by_the_try() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 1)) else { return };
    let shop = Project::new(&swarm, "shop", SHOP);
    shop.deploy(0);
    shop.edit("compose.yaml", "version-1", "version-2");
    has(&shop.exits(1, TRY), &["skep backup target set"]);
    swarm.set_target("$PWD/target");
    shop.inside("db", "echo bad >>/data/rows");

    let tasks = shop.tasks("web");
    has(&shop.exits(3, TRY), &["on a sealed copy, shop_migrate failed", "| bad", "Production was not touched"]);
    assert_eq!((shop.inside("db", "cat /data/rows"), shop.tasks("web")), ("version-1\nbad".to_owned(), tasks));

    shop.inside("db", "sed -i /bad/d /data/rows");
    has(&shop.exits(0, TRY), &["first came up on a sealed copy", "The migration migrate took"]);
    assert_eq!(shop.inside("db", "cat /data/rows"), "version-1\nversion-2");
    assert_no_copy_is_left(&swarm);
}

#[test]
fn a_backup_that_restores_but_does_not_start_raises_an_alert_until_one_does() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 1)) else { return };
    swarm.put_target_on_other_disk();
    swarm.set_target("$PWD/target");
    swarm.sh("skep settings set alerts.delay=1s").ok();
    let shop = Project::new(&swarm, "shop", SHOP);
    shop.deploy(0);
    has(&shop.exits(1, "skep backup check"), &["shop_data has no backup"]);

    shop.inside("db", "echo damaged >>/data/rows");
    shop.exits(0, "skep backup policy data --schedule '@every 24h'; skep backup now");
    has(&shop.exits(1, "skep backup check"), &["shop_db failed", "| damaged", "check of shop has failed"]);
    swarm.soon("skep alert ls", "The backup check of stack shop failed");
    let protection = "skep backup status --format '{{.Name}} is {{.Protection}}'";
    swarm.says(protection, "shop_data is failing");

    shop.inside("db", "sed -i s/damaged/monday/ /data/rows");
    shop.exits(0, "skep backup now");
    has(&shop.exits(1, "skep backup check web sh -c 'echo no friday; exit 7'"), &["| no friday", "exit code 7"]);
    has(&shop.exits(1, "skep backup check web no-such-program"), &["no-such-program", "has failed"]);
    has(&shop.exits(1, "skep backup check migrate true"), &["name one of db, web"]);
    // A database's client connects to its own container by default.
    has(&shop.exits(0, "skep backup check db wget -qO- 127.0.0.1/rows"), &["| monday", "started from its backup"]);
    swarm.says(protection, "shop_data is protected");
    shop.exits(0, "skep backup check --schedule '@every 2s' web sh -c 'wget -qO- shop_db/rows | grep monday'");
    swarm.soon("skep backup status 2>&1", "Stack shop: It last started from its backup");
    swarm.soon("skep alert ls | grep -c backup-check | sed s/^/count=/", "count=0");
    shop.exits(0, "skep backup check --schedule off");
    assert_no_copy_is_left(&swarm);
}

#[test]
fn no_packet_leaves_a_sealed_copy() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 1)) else { return };
    swarm.set_target("$PWD/target");
    let shop = Project::new(&swarm, "shop", SHOP);
    shop.deploy(0);
    shop.exits(0, "skep backup now");
    // The probe tries this machine, both hosts, production's database, a name outside, and the hosts' own addresses on
    // the copy's network. Nothing else in the lab uses port 7777 or asks for a name.
    let production = shop.inside("web", "nslookup -type=a db. | awk '/^Address: / { print $2 }'");
    let outside = format!("{} $NODE1 $NODE2 {production}", swarm.lab.machine_address());
    shop.write(
        "probe",
        r#"nslookup -timeout=1 leaked.example.com & db=$(nslookup -type=a db. | awk '/^Address: / { print $2 }')
        for host in "$@"; do echo leaked | nc -w 1 "$host" 7777 & done; wait
        own=$(for name in db tasks.db web tasks.web; do nslookup -type=a "$name." | awk '/^Address: / { print $2 }'; done)
        for host in "$@" $(seq 1 12 | sed "s/^/${db%.*}./" | grep -vxF "$own"); do
            for port in 80 443 2377; do nc -w 1 "$host" $port </dev/null >/dev/null && echo "reached $host:$port" & done
        done >/reached; wait; cat /reached; test ! -s /reached"#,
    );
    let captures = [1, 2].map(|node| Capture::of(&swarm.lab, node, "any", "port 7777 or udp port 53"));
    let has_packets = || captures.iter().any(|it| it.file.metadata().expect("it exists").len() > EMPTY_CAPTURE_BYTES);
    shop.exits(0, &format!("skep backup check web sh -c \"$(cat probe)\" - {outside}"));
    assert!(!has_packets());
    // The same probe in production shows that the probe and the capture work.
    has(&shop.exits(1, &format!("skep run -T web sh -c \"$(cat probe)\" - {outside}")), &["reached"]);
    assert!(has_packets());
}

#[test]
fn a_backup_check_that_a_reboot_interrupts_is_no_failure_and_is_repeated() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.put_target_on_other_disk();
    swarm.set_target("$PWD/target --schedule @yearly");
    let shop = Project::new(&swarm, "shop", SHOP);
    shop.deploy(0);
    shop.exits(0, "skep backup now; skep backup check --detach web sleep 3007");
    swarm.soon("skep lab exec --name $LAB node1 -- pgrep -af '^sleep 3007'", "sleep 3007");
    swarm.lab.lab(&["kill", "node1"]).ok();
    swarm.lab.lab(&["start", "node1"]).ok();
    swarm.soon("skep backup status 2>&1", "The last check has come to no result");
    swarm.await_status("shop_data pending @yearly");
    swarm.soon("skep backup status 2>&1", "A check is under way");
}
