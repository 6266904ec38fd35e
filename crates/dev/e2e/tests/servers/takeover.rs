//! Tests of `skep takeover`, which replaces a real dockerd with skep. A database takes writes during the takeover.
//!
//! dockerd's routing mesh passes no traffic on a kernel without IPVS, so the database publishes its port directly on
//! its host.

use skep_e2e::Registry;
use skep_e2e::database::{Database, image};
use skep_e2e::shell::Shell;

use super::bare::{ON_LAPTOP, boot, interrupt, laptop, on, servers};
use crate::deploy::project::has;

const TAKEOVER: &str = "skep takeover -y --timeout 90s root@server1";
const CREATE: &str = "docker service create -d --no-resolve-image --restart-delay 1s";

/// Hosts that run dockerd, with the images of busybox and PostgreSQL. `before` runs on each first.
fn dockerds(count: u8, before: &str) -> Option<Shell> {
    let shell = servers(count)?;
    let archive = image::archive(&[]);
    for host in 1..=shell.lab.size() {
        on(&shell, host, &format!("{before}\nsystemctl enable --now docker.service"));
        shell.soon(&format!("docker -H $HOST{host} version"), "containerd");
        shell.lab.docker_with_input(host, &["import", "-", image::NAME], &archive).ok();
    }
    shell.lab.give_busybox();
    Some(shell)
}

/// Makes a swarm with the database on the second host, where nothing holds it. The others have outdated copies.
fn swarm_with_database(shell: &Shell, role: &str) -> Database {
    shell.sh("docker swarm init --advertise-addr $NODE1").ok();
    for host in 1..=shell.lab.size() {
        if host > 1 {
            shell
                .sh(&format!("docker -H $HOST{host} swarm join --token $(docker swarm join-token -q {role}) $NODE1"))
                .ok();
        }
        if host != 2 {
            on(shell, host, "docker run --rm -v rows:/data postgres:debian touch /data/outdated");
        }
    }
    shell
        .sh(&format!(
            "{CREATE} --name db --constraint node.hostname==node2 -p mode=host,published=5432,target=5432 -u alice \
             --mount src=rows,dst=/data --stop-signal INT postgres:debian entrypoint"
        ))
        .ok();
    let database = Database::connect(&shell.lab);
    shell.change("docker service update -d --no-resolve-image --constraint-rm node.hostname==node2 db");
    database
}

#[test]
fn a_locked_swarm_moves_whole_and_returns_with_its_newer_rows() {
    let Some(shell) = dockerds(3, "") else { return };
    let database = swarm_with_database(&shell, "manager");
    let registry = Registry::start_private(&shell.lab);
    shell.change("docker node update --label-add disk=fast node1");
    shell.change("docker swarm update --autolock --snapshot-interval 20");
    shell.sh(&format!("CREATE='{CREATE}'\n{}", include_str!("old_swarm.sh"))).ok();
    shell.soon("docker service ls --format '{{.Replicas}}' | xargs", "3/3 1/1 0/1 (1/1 completed) 1/1 0/0 1/1");
    let look = "docker stack ls --format '{{.Name}}'; docker network inspect -f '{{json .IPAM.Config}}' shop_back
        docker node inspect -f '{{.Spec}}' node1 node2 node3; docker service inspect -f '{{json .Endpoint.Ports}}' port
        docker exec $(docker ps -qf name=shop_app) md5sum /run/secrets/binary /run/secrets/template /conf /anonymous/id
        docker exec plain cat /own; cat runs/log";
    let before = shell.sh(look).ok();
    let state = || {
        shell.sh("docker service inspect $(docker service ls -q); docker ps -aq").ok()
            + &on(&shell, 1, "ls /etc /var/lib /usr/local/bin")
    };
    let untouched = state();
    laptop(&shell, "skep setup -y root@server1").fails("it has dockerd");
    let takeover = format!("{TAKEOVER} --unlock-key-file unlock");
    has(&laptop(&shell, &format!("{takeover} --dry-run")).ok(), &["rows is taken from node2", "Outdated copies stay"]);
    assert_eq!(state(), untouched);

    let pulls = registry.requests("GET /v2/app/blobs");
    eprintln!("{}", laptop(&shell, &format!("{takeover} 2>&1")).ok());
    database.assert_whole();
    assert_eq!((shell.sh(look).ok(), registry.requests("GET /v2/app/blobs")), (before.clone(), pulls));
    shell.says("docker service ls", "(1/1 completed)");
    shell.soon("get $NODE3:30000/etc/passwd", "alice");
    shell.change("docker service update -d --no-resolve-image --replicas 1 --secret-add unused private");
    shell.soon("docker exec private.1 cat /run/secrets/unused", "a-marked-value");
    assert_eq!(on(&shell, 1, "grep -rl -e a-marked-value -e YS1tYXJrZWQtdmFsdW /etc/skep /var/lib/*.log || true"), "");

    shell.sh("skep volume move rows node3").ok();
    database.assert_whole();
    laptop(&shell, &format!("{TAKEOVER} --back")).fails("--unlock-key-file");
    has(&laptop(&shell, &format!("{takeover} --back 2>&1")).ok(), &["private was changed", "from node3"]);
    database.assert_whole();
    assert_eq!(shell.sh(look).ok(), before);

    laptop(&shell, &format!("{takeover}; skep takeover -y --finish")).ok();
    database.assert_whole();
    laptop(&shell, &format!("{takeover} --back")).fails("was finished");
}

/// Kills the client at each of these lines, and with `cuts_power` the database's host too.
fn interrupted(steps: &[(&str, &str)], cuts_power: bool, last: &str) {
    let Some(shell) = dockerds(2, "") else { return };
    let database = swarm_with_database(&shell, "worker");
    for (flag, line) in steps {
        interrupt(&shell, &format!("{TAKEOVER} {flag}"), line);
        if cuts_power {
            shell.sh("skep lab kill --name $LAB node2; skep lab start --name $LAB node2").ok();
            boot(&shell, 2);
        }
        assert!(on(&shell, 2, "ls /etc/units").lines().count() <= 2, "both engines are enabled");
    }
    laptop(&shell, &format!("{TAKEOVER} {last}")).ok();
    database.assert_whole();
}

#[test]
fn a_takeover_goes_on_after_a_power_cut_in_each_stage() {
    interrupted(&["Stopping Docker", "Starting skep", "Starting the services"].map(|line| ("", line)), true, "");
}

#[test]
fn a_return_goes_on_after_a_power_cut_in_each_stage() {
    let back = ["Stopping skep", "the replaced files", "Starting Docker"].map(|line| ("--back", line));
    interrupted(&[&[("", "Everything runs")], &back[..]].concat(), true, "--back");
}

#[test]
fn a_takeover_that_was_killed_in_any_stage_can_be_taken_back() {
    let back = ("--back", "Everything runs");
    interrupted(
        &[
            ("", "Copying the volumes"),
            ("", "Stopping Docker"),
            back,
            ("", "Starting skep"),
            back,
            ("", "Starting the services"),
        ],
        false,
        "--back",
    );
}

#[test]
fn a_single_host_with_its_own_data_root_and_live_restore_moves_and_returns() {
    let options = r#"sed -i 's#{#{"data-root": "/var/lib/big", "live-restore": true, #' /etc/docker/daemon.json"#;
    let Some(shell) = dockerds(1, options) else { return };
    shell
        .sh("docker network create shop; run='docker run -d --restart unless-stopped --network shop'
             $run --name db -p 5432:5432 -u alice -v rows:/data --stop-signal INT postgres:debian entrypoint
             $run --name web --stop-signal KILL busybox sleep 1d; docker run -d --rm --name brief busybox sleep 1d")
        .ok();
    let database = Database::connect(&shell.lab);
    laptop(&shell, TAKEOVER).fails("container brief on node1: it has --rm");
    shell.sh("docker rm -f brief").ok();
    for (flag, root) in [("", "/var/lib/big.skep"), ("--back", "/var/lib/big")] {
        laptop(&shell, &format!("{TAKEOVER} {flag}")).ok();
        database.assert_whole();
        assert_eq!(shell.sh("docker exec web ping -qc1 db >&2; docker info -f '{{.DockerRootDir}}'").ok(), root);
    }
}

#[test]
fn a_dead_host_is_left_out_and_neither_a_reader_nor_the_old_file_parts_a_task_from_its_data() {
    const DEPLOY: &str = "docker stack deploy --resolve-image never -c stack.yaml a";
    let Some(shell) = dockerds(3, "") else { return };
    let database = swarm_with_database(&shell, "worker");
    shell.change("docker node update --availability pause node3");
    let sleeper = "image: busybox, command: sleep 1d, stop_signal: KILL";
    shell.write(
        "stack.yaml",
        &format!(
            "version: '3.8'
services:
  reader: {{{sleeper}, volumes: ['rows:/rows:ro'], deploy: {{mode: global}}}}
  writer: {{{sleeper}, volumes: ['./bin:/folder']}}
volumes: {{rows: {{external: true}}}}"
        ),
    );
    shell.sh(DEPLOY).ok();
    shell.soon("docker stack services --format '{{.Replicas}}' a | xargs", "2/2 1/1");
    interrupt(&shell, TAKEOVER, "Starting skep");
    let without = format!("{TAKEOVER} --leave-out node3");
    laptop(&shell, &without).fails("node3 is up");
    shell.lab.lab(&["kill", "node3"]).ok();
    laptop(&shell, &without).ok();
    database.assert_whole();
    shell.change(DEPLOY);
    shell.says("docker service inspect -f '{{.Spec.TaskTemplate.Placement}}' a_writer", "node.id ==");
    laptop(&shell, "mkdir clone; cp stack.yaml clone/compose.yaml; cd clone; skep stack plan -p a")
        .fails("by that absolute path");
    laptop(&shell, &format!("{without} --back")).ok();
    database.assert_whole();
}

#[test]
fn the_switch_outlives_ctrl_c_its_terminal_and_a_connection_that_the_host_still_holds() {
    let Some(shell) = dockerds(2, "") else { return };
    let database = swarm_with_database(&shell, "worker");
    let client = format!("{ON_LAPTOP} echo $$ >client; exec setsid {TAKEOVER} >log 2>&1");
    let mut client = shell.script(&client).stdin(std::process::Stdio::null()).spawn().expect("sh runs");
    // The hook holds the switch until the client's connections are dead.
    on(
        &shell,
        2,
        "sed -i '/^stop() {/a touch /run/stopping; until [ -e /run/go ]; do sleep 0.1; done' /usr/bin/systemctl",
    );
    let has_paused = || on(&shell, 2, "ls /run").contains("stopping");
    skep_e2e::eventually(std::time::Duration::from_mins(5), "the pause", has_paused);
    on(&shell, 2, "pkill -STOP -P $(cat /run/sshd.pid)");
    shell.sh("pkill -INT -g $(cat client); pkill -HUP -g $(cat client)").ok();
    on(&shell, 2, "touch /run/go");
    let status = client.wait().expect("the client ends");
    has(&shell.sh("cat log").ok(), &["so the switch goes on", "Connecting again", "Everything runs on skep"]);
    assert!(status.success());
    database.assert_whole();
}

#[test]
fn the_data_of_compose_reaches_the_stack_that_follows_a_takeover_and_returns_from_it() {
    let Some(shell) = dockerds(1, "") else { return };
    let web = "image: busybox, command: sleep 1d, stop_signal: KILL, volumes: [/data, './rows:/rows']";
    shell.write("laptop.yaml", &format!("{{name: shop, services: {{web: {{{web}}}}}}}"));
    shell
        .sh("l='-l com.docker.compose'; labels=\"$l.project=shop $l.service=web $l.container-number=1\"
             docker run -d --name web --stop-signal KILL -v /data -v /var/lib/shop/rows:/rows $labels \
                 $l.project.working_dir=/var/lib/shop busybox sleep 1d
             docker exec web touch /data/first /rows/first")
        .ok();
    laptop(&shell, &format!("{TAKEOVER}; docker -c production rm -f web")).ok();
    let deploy = "skep deploy -f laptop.yaml --monitor 0s";
    laptop(&shell, deploy).fails("Compose has left in /var/lib/shop/rows on node1");
    laptop(&shell, &format!("{deploy} --leave-data ./rows")).ok();
    shell.sh("docker exec shop_web.1 cp /data/first /data/second").ok();

    laptop(&shell, &format!("{TAKEOVER} --back")).fails("older data in /var/lib/shop/rows");
    let back = format!("{TAKEOVER} --back --leave-data shop_files.rows");
    shell.sh("docker create --name web -v other:/data busybox true").ok();
    laptop(&shell, &back).fails("/data of web is now in other");
    laptop(&shell, &format!("{back} --leave-data other")).ok();
    assert_eq!(shell.sh("docker exec web ls /data | xargs").ok(), "first second");

    has(&laptop(&shell, "skep setup -y --replace-docker root@server1 2>&1").ok(), &["earlier skep is now in"]);
    assert_eq!(shell.sh("docker ps -aq; docker service ls -q").ok(), "");
}

#[test]
fn a_host_that_was_left_out_follows_with_its_rows_in_both_directions() {
    let Some(shell) = dockerds(2, "") else { return };
    let database = swarm_with_database(&shell, "worker");
    interrupt(&shell, TAKEOVER, "Starting skep");
    shell.lab.lab(&["kill", "node2"]).ok();
    has(&laptop(&shell, &format!("{TAKEOVER} --leave-out node2")).ok(), &["except what has its data on node2"]);
    shell.sh("skep lab start --name $LAB node2").ok();
    boot(&shell, 2);
    laptop(&shell, "skep setup -y root@server1 root@server2").fails("its takeover is not complete");
    on(&shell, 2, "cp /etc/skep/takeover.json /run/earlier");
    laptop(&shell, "skep takeover -y root@server2").ok();
    shell.says("docker service ls", "1/1");
    // As if the command had been interrupted before its last write.
    on(&shell, 2, "cp /run/earlier /etc/skep/takeover.json");
    laptop(&shell, &format!("{TAKEOVER}; skep setup --dry-run root@server1 root@server2")).ok();
    database.assert_whole();
    shell.lab.lab(&["kill", "node2"]).ok();
    shell.soon("docker node ls", "Down");
    laptop(&shell, &format!("{TAKEOVER} --back --leave-out node2")).ok();
    shell.sh("skep lab start --name $LAB node2").ok();
    boot(&shell, 2);
    laptop(&shell, "skep takeover -y root@server2 --back").ok();
    shell.says("docker -H $HOST2 version", "containerd");
    database.assert_whole();
}
