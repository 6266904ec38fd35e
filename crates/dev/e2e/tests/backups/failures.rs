//! Tests of failed backups. A failed backup must say why, raise an alert, not count as a backup, and leave the old
//! backups alone.

use skep_e2e::Lab;

use crate::backups::swarm::Swarm;

/// A valid recovery key of no target.
const OTHER_KEY: &str = "SKEP1-000G40R-40M30E2-09185GR-38E1W81-24GK2GA-HC5RR34-D1P70X3-RFP63ED";

impl Swarm {
    /// Runs a script where the daemon runs, in the test's folder.
    #[track_caller]
    fn on_host(&self, script: &str) {
        self.lab.on(1, &["sh", "-ec", &format!("cd {}; {script}", self.folder.path().display())]).ok();
    }

    #[track_caller]
    fn backup_fails(&self, reason: &str) {
        self.sh("skep volume backup rows").fails(reason);
        self.soon("skep alert ls --format '{{json .}}' | grep rows", reason);
        self.await_idle();
    }
}

#[test]
fn a_full_or_absent_target_a_wrong_key_and_a_failed_hook_raise_alerts_and_keep_the_old_snapshots() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.sh("skep settings set alerts.delay=1s").ok();
    swarm.on_host("mount -t tmpfs -o size=4m disk target");
    swarm.set_target("$PWD/target --keep last=1");
    swarm.create("db", "rows", "busybox sleep 1000000");
    let container = swarm.container(1, "db");
    let in_task = |script: &str| swarm.sh(&format!("docker exec {container} sh -c '{script}'")).ok();
    in_task("echo good >/data/file");
    swarm.sh("skep volume backup rows").ok();
    swarm.await_upkeep("rows");
    let good = swarm.snapshots("rows");
    assert_eq!(good.len(), 1);

    in_task("echo later >/data/file; head -c 8000000 /dev/urandom >/data/large");
    swarm.backup_fails("make room on the target");
    in_task("rm /data/large");

    swarm.on_host("mount -t tmpfs empty target");
    swarm.backup_fails("mounted");
    swarm.on_host("test -z \"$(ls target)\"; umount target");

    swarm.write("other-key", OTHER_KEY);
    swarm.sh("skep backup-target set $PWD/target --recovery-key-file other-key").fails("key");
    swarm.on_host("mount --bind target/_swarm/keys target/rows/keys");
    swarm.backup_fails("the key does not open");
    swarm.on_host("umount target/rows/keys");

    let hook = "skep.backup.hook=echo half a dump; echo no such table >&2; exit 3";
    swarm.change(&format!("docker service update --detach --label-add '{hook}' db"));
    swarm.backup_fails("exit code 3: no such table");

    assert_eq!((swarm.snapshots("rows"), swarm.container(1, "db")), (good, container.clone()));
    swarm.sh("skep volume restore rows --force --as before").ok();
    assert_eq!(std::fs::read_to_string(swarm.lab.volume_data(1, "before").join("file")).expect("the file"), "good\n");
    swarm.on_host("cp -a target copy");
    let report = swarm.restic("--no-lock --repo copy", "rows", "check --read-data");
    assert!(report.contains("no errors were found"), "{report}");

    swarm.change("docker service update --detach --label-rm skep.backup.hook db");
    swarm.sh("skep volume backup rows").ok();
    swarm.soon("skep alert ls --quiet | grep rows || echo resolved", "resolved");
}
