//! Tests of rolling back a deploy that has migrated a database. The stack returns to its earlier release, and the data
//! is restored from a backup that was made before the migration.

use skep_e2e::Lab;

use crate::backups::swarm::Swarm;
use crate::deploy::project::{DEPLOY, Project, has};

const SHOP: &str = r#"
services:
  migrate:
    {image: busybox, command: "sh -c 'echo schema v1 >>/data/rows'", volumes: ["data:/data"]}
  web: {image: busybox, init: true, command: sleep 1d, hostname: v1, depends_on: [app]}
  app:
    image: busybox
    init: true
    command: sh -c 'echo start v1 >>/data/rows; exec sleep 1d'
    volumes: ["data:/data"]
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {data: }
"#;

#[test]
fn a_rollback_with_data_returns_to_the_rows_before_the_migration_and_sets_later_ones_aside() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 1)) else { return };
    swarm.set_target("$PWD/target --schedule @yearly --keep last=1");
    let shop = Project::new(&swarm, "shop", SHOP);
    shop.deploy(0);
    shop.inside("app", "echo early order >>/data/rows");
    shop.edit("compose.yaml", "v1", "v2");
    shop.deploy(0);
    shop.inside("app", "echo late order >>/data/rows");
    // Retention must leave the deploy's snapshot.
    swarm.sh("skep backup now; skep backup now").ok();
    swarm.await_idle();

    has(&shop.exits(1, "skep rollback shop --with-data"), &["before revision 2", "set aside", "--yes"]);
    swarm.sh("cp -a target/shop_data before").ok();
    shop.exits(0, "skep rollback shop --with-data --force");
    // A state from after the rollback must not meet the data that it has undone.
    swarm.sh("skep backup now; mkdir mixed; mv before mixed/shop_data").ok();
    swarm.await_idle();
    swarm.sh("cp -a target/_swarm mixed").ok();
    // The volume's home would keep its own data, and the other host takes a snapshot.
    let plan = "DOCKER_HOST=$host skep backup recover $PWD/mixed --recovery-key-file key --dry-run";
    swarm.says(&format!("for host in $HOST1 $HOST2; do {plan}; done | grep shop_data"), "(31 bytes)");
    assert_eq!(shop.inside("app", "cat /data/rows"), "schema v1\nstart v1\nearly order\nstart v1");
    shop.deploy(0);
    assert_eq!(shop.inside("app", "tail -2 /data/rows"), "schema v2\nstart v2");
    swarm.sh("skep volume undo shop_data").ok();
    swarm.soon("docker exec shop_app.1 cat /data/rows", "late order");
}

#[test]
fn no_migration_runs_without_its_backup_unless_the_user_says_so() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target --schedule @yearly");
    let shop = Project::new(&swarm, "shop", SHOP);
    shop.deploy(0);
    shop.edit("compose.yaml", "v1", "v2");
    has(&shop.exits(3, &format!("mv ../target ../lost; {DEPLOY}")), &["the backup of shop_data", "--no-backup"]);
    assert_eq!(shop.inside("app", "cat /data/rows"), "schema v1\nstart v1");
    shop.exits(0, &format!("{DEPLOY} --no-backup"));
    shop.sh("skep rollback shop --with-data --force").fails("no later deploy has taken a backup");
}

#[test]
fn the_newer_release_does_not_start_on_the_old_data_when_the_rollback_fails() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target --schedule @yearly");
    // The first release of `gate` starts only once on its data.
    let gate =
        "  gate: {image: busybox, command: \"sh -ec 'mkdir /data/v1; sleep 1d'\", volumes: ['data:/data'], init: true,
         healthcheck: {test: sleep 1, interval: 1s}}\n  app:";
    let compose =
        SHOP.replace("  app:", gate).replace("depends_on: {", "depends_on: {gate: {condition: service_healthy}, ");
    let shop = Project::new(&swarm, "shop", &compose);
    shop.deploy(0);
    shop.edit("compose.yaml", "v1", "v2");
    shop.deploy(0);
    has(&shop.exits(4, "skep rollback shop --with-data --force"), &["shop_data has its old data"]);
    swarm.soon("skep explain shop_app", "has the data of another release");
    assert_eq!(
        std::fs::read_to_string(swarm.lab.volume_data(1, "shop_data").join("rows")).unwrap(),
        "schema v1\nstart v1\n"
    );
    shop.deploy(0);
    assert_eq!(shop.inside("app", "tail -2 /data/rows"), "schema v2\nstart v2");
}

#[test]
fn without_a_target_a_local_snapshot_undoes_a_migration_and_the_newest_two_stay() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    let shop = Project::new(&swarm, "shop", SHOP);
    shop.deploy(0);
    for (old, new) in [("v1", "v2"), ("v2", "v3"), ("v3", "v4")] {
        shop.inside("app", &format!("echo order under {old} >>/data/rows"));
        shop.edit("compose.yaml", old, new);
        shop.deploy(0);
    }
    let snapshots = format!("{}/volumes/.snapshots", swarm.lab.data_root(1).display());
    swarm.soon(&format!("echo [$(find {snapshots}/shop_data -path '*/snapshots/*' -type f | wc -l)]"), "[2]");
    has(&shop.exits(1, "skep rollback shop 1 --with-data --yes"), &["`skep rollback shop 3 --with-data` has one"]);

    has(&shop.exits(0, "skep rollback shop 2 --with-data --yes"), &["until `skep volume purge` deletes it"]);
    assert_eq!(shop.inside("app", "tail -3 /data/rows"), "start v2\norder under v2\nstart v2");
    shop.exits(0, "skep volume purge --yes shop_data");
    swarm.soon(&format!("echo [$(ls {snapshots})]"), "[]");
}
