//! Tests of a host with little memory and a small disk. Running services must have priority, and the commands that free
//! space must still work.

use std::path::Path;

use skep_e2e::shell::Shell;
use skep_e2e::{Following, LATER, Lab, eventually};

use crate::deploy::project::{DEPLOY, Project, has};

const BUILT: &str = "services: {web: {build: ., command: sleep 1d, stop_grace_period: 0s}}";
const WITH_DATA: &str = "
services: {db: {image: busybox, command: sleep 1d, stop_grace_period: 0s, restart: always, volumes: ['data:/data']}}
volumes: {data: }";

fn host(flags: &[&str]) -> Option<Shell> {
    let shell = Shell::of(Lab::up(&[&["--managers", "1", "--workers", "0"], flags].concat()))?;
    shell.sh("docker rmi -f skep/whoami").ok();
    shell.lab.give_busybox();
    Some(shell)
}

fn limit_containers(lab: &Lab, memory: &str) {
    let group = format!("skep-lab/{}/node1", lab.name());
    let [v1, v2] = [format!("memory/{group}/memory.limit_in_bytes"), format!("{group}/memory.max")];
    let file = [v1, v2].map(|file| Path::new("/sys/fs/cgroup").join(file)).into_iter().find(|file| file.exists());
    std::fs::write(file.expect("the host has a memory cgroup"), memory).expect("the limit is set");
}

#[test]
fn a_build_that_wants_the_memory_of_a_larger_database_dies_first_and_says_so() {
    const COMPOSE: &str = "
services:
  db: {image: busybox, stop_grace_period: 0s, command: sh -c 'mkfifo /tmp/p; exec dd if=/dev/zero bs=150M 1<>/tmp/p'}
  web: {build: ., command: sleep 1d, stop_grace_period: 0s}";
    let Some(shell) = host(&[]) else { return };
    let project = Project::new(&shell, "shop", COMPOSE);
    project.write("Dockerfile", "FROM busybox\n");
    project.deploy(0);
    let database = project.tasks("db");
    limit_containers(&shell.lab, "300M");
    // The step itself exits with 0.
    let compilers = "for i in 1 2 3 4; do dd if=/dev/zero bs=50M count=1 | sleep 5 & done; wait";
    project.write("Dockerfile", &format!("FROM busybox\nRUN {compilers}\n"));
    has(&project.deploy(1), &["the host ran out of memory, and a build is killed before the services"]);
    assert_eq!(project.tasks("db"), database);
}

#[test]
fn builds_backups_and_previews_have_a_low_weight_and_are_killed_first() {
    // Prints the weight of the processor and the score of the kernel's killer, for the process with this command.
    const PRIORITY: &str = r#"priority() {
        pid=$(pgrep -f "$1" | head -n 1); v1=$(sed -n 's/^[0-9]*:cpu\(,cpuacct\)\?:\//\//p' /proc/$pid/cgroup | grep skep || true)
        if [ -n "$v1" ]; then echo -n $(($(cat /sys/fs/cgroup/cpu$v1/cpu.shares) < 512))
        else echo -n $(($(cat /sys/fs/cgroup$(sed -n 's/^0:://p' /proc/$pid/cgroup)/cpu.weight) < 50)); fi
        echo " $(cat /proc/$pid/oom_score_adj)"
    }"#;
    let Some(shell) = host(&[]) else { return };
    let priority_of = |command: &str| {
        shell.soon(&format!("skep lab exec --name $LAB node1 -- pgrep -af '{command}' && echo found"), "found");
        shell.lab.on(1, &["sh", "-ec", &format!("{PRIORITY}; priority '{command}'")]).ok()
    };
    let hook = "restart: always, labels: {skep.backup.hook: sleep 3001}";
    let project = Project::new(&shell, "shop", &WITH_DATA.replace("restart: always", hook));
    project.exits(0, DEPLOY);
    assert_eq!(priority_of("^sleep 1d"), "0 0");

    project.edit("compose.yaml", "sleep 1d", "sleep 2d");
    project.exits(0, &format!("skep preview enable --domain preview.test; {DEPLOY} --preview one"));
    assert_eq!(priority_of("^sleep 2d"), "1 900");

    let _build = Following::start(shell.script("printf 'FROM busybox\\nRUN sleep 3d' | docker build -"));
    assert_eq!(priority_of("^sleep 3d"), "1 1000");

    shell.sh("mkdir target; skep backup target set $PWD/target --schedule @yearly").ok();
    let _backup = Following::start(shell.script("skep backup now shop_data"));
    priority_of("^sleep 3001");
    eventually(LATER, "the backup yields", || priority_of("backup-jo[b]") == "1 1000");
}

#[test]
fn a_build_is_stopped_before_it_has_filled_the_disk() {
    let Some(shell) = host(&["--disk", "150M"]) else { return };
    let project = Project::new(&shell, "shop", BUILT);
    let fill = "head -c 120000000 /dev/zero >/big; while head -c 200000 /dev/zero >>/big; do sleep 0.03; done";
    project.write("Dockerfile", &format!("FROM busybox\nRUN {fill}; echo the disk was $((50 + 50))% full\n"));
    let output = project.deploy(1);
    has(&output, &["a build is stopped before the services' writes fail"]);
    assert!(!output.contains("100% full"), "{output}");
}

#[test]
fn built_deploys_that_are_larger_than_the_disk_together_all_fit_and_the_oldest_kept_one_starts() {
    const DEPLOYS: u32 = 25;
    const KEPT_REVISIONS: u32 = 10;
    let Some(shell) = host(&["--disk", "150M"]) else { return };
    let project = Project::new(&shell, "shop", BUILT);
    shell.sh("printf 'FROM busybox\\nRUN touch /mine' | docker build -qt mine -").ok();
    for release in 1..=DEPLOYS {
        let step = format!("echo {release} >/version; head -c 4000000 /dev/urandom >/assets");
        project.write("Dockerfile", &format!("FROM busybox\nRUN {step}\n"));
        project.exits(0, "skep deploy --monitor 0s");
    }
    let oldest = DEPLOYS - KEPT_REVISIONS + 1;
    project.exits(0, &format!("skep rollback shop {oldest}"));
    assert_eq!(project.inside("web", "cat /version"), oldest.to_string());
    shell.sh("docker run --rm mine ls /mine").ok();
}

#[test]
fn on_a_full_disk_a_lone_manager_names_what_can_go_and_starts_stops_and_purges() {
    let Some(shell) = host(&["--disk", "260M", "--disk-type", "ext4"]) else { return };
    let project = Project::new(&shell, "shop", WITH_DATA);
    shell.sh("mkdir target; skep backup target set $PWD/target --schedule @yearly").ok();
    shell.sh("skep settings set alerts.delay=1s").ok();
    project.exits(0, DEPLOY);
    project.inside("db", "head -c 1000000 /dev/urandom >/data/0; for i in $(seq 30); do cp /data/0 /data/$i; done");
    project.exits(0, "skep backup now; skep backup restore shop_data --yes");
    let growth = shell.lab.volume_data(1, "shop_data").join("growth");
    let fill = || {
        let script = format!("cat /dev/zero >>{0}; sync; cat /dev/zero >>{0}", growth.display());
        shell.lab.on(1, &["sh", "-c", &script]).fails("No space left");
    };
    fill();
    let report = shell.sh("skep node df").ok();
    has(&report, &["100% full", "volume shop_data", "old copies of shop_data", "skep volume purge shop_data"]);
    shell.soon("skep alert ls", "disk");

    shell.sh("skep lab kill --name $LAB node1; skep lab start --name $LAB node1").ok();
    eventually(LATER * 2, "the task runs again", || project.sh("skep exec -T db ls /data/30").code == 0);
    for command in ["skep stop", "skep start", "skep volume purge shop_data --yes"] {
        fill();
        project.exits(0, command);
    }
    shell.soon("skep node df | grep -c 'old copies' | xargs echo copies:", "copies: 0");
    project.inside("db", "head -c 10000000 /dev/zero >/data/more");
}

#[test]
fn the_marked_node_builds_and_gets_a_base_that_only_the_manager_has() {
    let Some(shell) = crate::deploy::project::swarm(1, 1) else { return };
    let project = Project::new(&shell, "shop", BUILT);
    project.write("Dockerfile", "FROM own-base\nRUN cp /base /built\n");
    shell.sh("printf 'FROM busybox\\nRUN echo ours >/base' | docker build -qt own-base -").ok();
    shell.change("docker node update --label-add skep.builder=true node2");
    has(&project.deploy(0), &["on node2"]);
    assert_eq!(project.inside("web", "cat /built"), "ours");
}

#[test]
fn only_the_data_of_the_last_removed_preview_is_kept() {
    const COPIES: &str = "echo [$(skep node df --format '{{.Kind}} {{.Name}}' | sed -n 's/^set-aside //p' | sort)]";
    let Some(shell) = host(&[]) else { return };
    let project = Project::new(&shell, "shop", WITH_DATA);
    project.exits(0, &format!("{DEPLOY}; skep preview enable --domain preview.test"));
    for name in ["first", "second"] {
        project.exits(0, &format!("{DEPLOY} --preview {name}; skep exec -T --preview {name} db touch /data/row"));
        project.exits(0, &format!("skep down --preview {name} --yes"));
        shell.soon(COPIES, &format!("[shop--{name}_data]"));
    }
}
