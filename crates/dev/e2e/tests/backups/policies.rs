//! Tests that a volume keeps its backup schedule and retention through deploys, scaling and the removal of its
//! services. If a volume's scheduled backups stop, an alert must be raised.

use skep_e2e::Lab;

use crate::backups::swarm::Swarm;
use crate::deploy::project::{DEPLOY, Project, has};

const SHOP: &str = r#"
services:
  db:
    {image: busybox, command: sleep 1d, init: true, volumes: ["data:/data"]}
  report:
    image: busybox
    command: touch /data/report
    volumes: ["reports:/data"]
    deploy: {labels: {skep.cron: "@yearly", skep.backup: "@monthly"}}
volumes: {data: , reports: }
"#;

#[test]
fn a_policy_outlasts_deploys_scaling_and_removal_until_it_is_ended_by_name() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 1)) else { return };
    swarm.put_target_on_other_disk();
    swarm.set_target("$PWD/target --schedule off");
    let shop = Project::new(&swarm, "shop", SHOP);
    shop.deploy(0);
    shop.sh("skep schedule run shop_report").ok();
    swarm.await_status("shop_reports pending @monthly");
    assert!(swarm.sh("skep backup status -q").ok().starts_with("shop_data"), "unprotected data comes first");

    swarm.change("docker service update -d --label-add skep.backup=@yearly --label-add skep.volume.standby=1h shop_db");
    swarm.await_status("shop_data pending @yearly");
    swarm.sh("skep backup policy shop_data --schedule off").fails("the label skep.backup of shop_db");
    has(&shop.deploy(0), &["keep their schedule", "keep their standby"]);
    swarm.change("docker service scale -d shop_db=2");
    // The job's volume has another schedule, and goes along all the same.
    swarm.sh("skep backup now shop_data").ok();
    swarm.await_status("shop_reports protected @monthly");
    swarm.says("skep backup ls --stack shop --format '{{.Moment}}' | uniq -c", "2 ");

    swarm.sh("skep stack rm shop; skep backup now").ok();
    swarm.await_status("shop_data protected @yearly");
    let standby = "skep volume inspect shop_data --format '{{json .Standby}}'";
    swarm.soon(standby, "ready");
    swarm.sh("skep backup policy shop_data --schedule off --standby off").ok();
    swarm.await_status("shop_data off ");
    swarm.soon(standby, "null");
}

#[test]
fn a_lost_schedule_is_an_alert_and_a_misspelt_label_is_refused() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target --schedule @yearly");
    swarm.create("db", "data", "--mount type=bind,src=$PWD,dst=/host busybox sleep 1d");
    let job = "--name job --mode replicated-job --label skep.backup=off --mount src=data,dst=/data busybox true";
    swarm.sh(&format!("docker service create -q --no-resolve-image {job}")).ok();
    swarm.await_status("data pending @yearly");
    swarm.says(
        "curl -sS --unix-socket ${HOST1#unix://} http://skep/metrics",
        r#"kind="folder",protection="unprotected"} 1"#,
    );
    swarm.says("skep backup status", "It has no home. The label skep.volume.folders=");
    swarm
        .sh("ln -s $OTHER_DISK other; skep backup target set $PWD/other; skep backup now; docker tag busybox other")
        .ok();
    swarm.await_status("data protected @yearly");
    swarm.soon("docker service update -d --no-resolve-image --image other db", "only `skep deploy` takes one first");
    let relabel = "docker service update -d --label-add note=1 db 2>&1 | grep 'new image' || echo no-warning";
    swarm.soon(relabel, "no-warning");
    swarm.await_idle();
    swarm.sh("docker service rm job; skep settings set alerts.delay=1s; skep backup target set $PWD/other --schedule off").ok();
    swarm.soon("skep alert ls", "backup-unscheduled");
    swarm.says("skep backup policy data --schedule @yearly", "has backups on the schedule");
    swarm.soon("skep alert ls | grep -c backup", "0");

    let misspelt = SHOP.replace("{data: ,", "{data: {labels: {skep.bakup: '@daily'}},");
    Project::new(&swarm, "shop", &misspelt).sh(DEPLOY).fails("the nearest known one is skep.backup");
    swarm.sh("docker volume create --label skep.bakup=@daily other").fails("unknown label");
}

#[test]
fn a_first_backup_comes_at_once_without_excluded_paths_and_protects_only_on_another_disk() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    let compose = "services: {media: {image: busybox, command: sleep 1d, init: true, volumes: ['data:/data'],
        labels: {skep.backup.exclude: /data/films/thumbs}}}\nvolumes: {data: }";
    let shop = Project::new(&swarm, "shop", compose);
    shop.deploy(0);
    shop.inside("media", "mkdir -p /data/films/thumbs; touch /data/films/film /data/films/thumbs/small");
    has(
        &shop.exits(0, "skep backup target set $PWD/../target --schedule @yearly"),
        &["a minute. It uploads shop_data"],
    );
    swarm.soon("skep backup status 2>&1", "are on its own disk, so they would be lost with node1");
    let row = "skep backup status --format '{{.Name}} {{.Protection}} {{.WouldLose}}'";
    swarm.soon(row, "shop_data unprotected everything");
    assert_eq!(shop.sh("skep backup files data films --format '{{.Path}}'").ok(), "films/film");
    has(&shop.exits(1, "skep backup restore data"), &["It lacks the excluded films/thumbs"]);

    swarm.sh("skep backup target set --second $OTHER_DISK; skep backup now").ok();
    swarm.await_status("shop_data protected @yearly");
    let folder = swarm.sh("mkdir films; echo $PWD/films").ok();
    shop.edit("compose.yaml", "'data:/data'", &format!("'data:/data', '{folder}:/media'"));
    has(&shop.exits(2, "skep deploy --dry-run"), &[&format!("all of the folder {folder} will be backed up")]);
}
