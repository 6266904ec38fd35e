//! Tests that a real PostgreSQL loses no row through the faults that a server meets in an ordinary year.

use std::process::Command;
use std::time::{Duration, Instant};

use skep_e2e::database::{Database, Fault};
use skep_e2e::{LATER, Lab, eventually, skep_binary};

fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

/// Starts services whose automation works around the database: one of them reads its volume by a schedule.
fn start_automated_neighbours(lab: &Lab) {
    let neighbours = [
        "--name web -l skep.http=http://web.test -l skep.scale=2..4 -l skep.scale.requests=5 -l skep.rebalance=1s \
         -l skep.canary=10%,5s -l skep.image.update=@hourly skep/whoami",
        "--name cache -l skep.place.with=db skep/whoami",
        "--name batch -l skep.place.apart=db skep/whoami",
        "--name dump -l skep.cron=@every5s --mount src=rows,dst=/rows,ro skep/whoami --help",
    ];
    for flags in neighbours {
        lab.docker(1, &format!("service create --detach {flags}")).ok();
    }
}

/// `SKEP_E2E_SEED` chooses other faults. With `SKEP_E2E_MINUTES` it goes on with the next seeds for that long.
/// `SKEP_E2E_POD=1` gives the database a sidecar and a probe. `SKEP_E2E_ANYWHERE=0` leaves the settings off.
#[test]
fn a_database_loses_no_row_and_outages_do_not_restart_it() {
    let lab = Lab::up(&["--managers", "3", "--workers", "2", "--disk", "1G", "--disk-type", "ext4"]);
    if lab.is_dockerd() {
        return; // It starts a second server after a long cut.
    }
    let mut settings = Command::new(skep_binary());
    settings.args(["settings", "set", "network.anywhere=true", "automation.other-tools=true"]);
    if number("SKEP_E2E_ANYWHERE", 1) == 1 {
        assert!(settings.env("DOCKER_HOST", format!("unix://{}", lab.socket(1))).status().unwrap().success());
        eventually(LATER, "the tunnel runs", || lab.on(4, &["ss", "-Huan"]).ok().contains(":4790"));
    }
    // The faults hit the database's host, and the test needs the managers to watch them.
    for manager in 1..=3 {
        lab.change(1, &format!("node update --availability drain node{manager}"));
    }
    let mut flags = "-l skep.priority=10 --reserve-memory 64M -l skep.scale=1..1 -l skep.scale.cpu=1".to_owned();
    if number("SKEP_E2E_POD", 0) == 1 {
        lab.docker(1, "service create --detach --replicas 0 --name side --mount src=rows,dst=/rows skep/whoami").ok();
        flags += " -l skep.sidecars=side -l skep.probe.readiness=tcp://:5432";
    }
    let database = Database::start(&lab, &flags);
    start_automated_neighbours(&lab);
    let end = Instant::now() + Duration::from_secs(60 * number("SKEP_E2E_MINUTES", 0));
    let mut started_at = database.started_at();
    for seed in number("SKEP_E2E_SEED", 1).. {
        for fault in Fault::seeded(seed) {
            eprintln!("seed {seed}: {fault:?}");
            let host = Database::host(&lab);
            fault.inflict(&lab, host);
            if fault.restarts_the_database() {
                let before = started_at.clone();
                eventually(LATER * 2, "another server runs", || {
                    started_at = database.started_at();
                    started_at != before
                });
            }
            // conformance: differs | docker service with a volume, through outages | its task is left alone while the node is down
            eprintln!("all {} committed rows are there", database.assert_whole());
            assert_eq!(database.started_at(), started_at, "{fault:?} restarted the database");
            assert_eq!(Database::host(&lab) != host, fault.moves_the_database(), "{fault:?} on node{host}");
        }
        if Instant::now() >= end {
            break;
        }
    }
}
