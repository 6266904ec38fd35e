//! Tests of Compose keys that skep supports although Docker's swarm services do not.

use crate::deploy::project::{DEPLOY, Project, has, swarm};

const ADDRESSES: &str = r#"
services:
  db:
    image: skep/whoami
    ports: ["127.0.0.1:5432:80"]
  dns:
    image: skep/whoami
    ports: ["${NODE2}:5300:80"]
    networks: { fixed: { ipv4_address: 10.77.0.2 } }
  client:
    image: busybox
    command: sleep 600
    init: true
    networks: [fixed]
networks:
  fixed: { ipam: { config: [{ subnet: 10.77.0.0/24 }] } }
"#;

#[test]
fn ports_and_tasks_have_only_the_addresses_in_their_file_also_after_the_stock_clis_updates() {
    let Some(shell) = swarm(1, 1) else { return };
    let project = Project::new(&shell, "shop", ADDRESSES);
    project.deploy(0);
    let lab = &shell.lab;
    let check = || {
        for host in 1..=2 {
            lab.on(host, &["curl", "-sS", "-m", "20", "--noproxy", "*", "http://127.0.0.1:5432"]).ok();
            // curl's code for a refused connection.
            project.exits(7, &format!("TO=$NODE{host} get http://db:5432"));
        }
        project.exits(0, "TO=$NODE2 get http://dns:5300");
        project.exits(7, "TO=$NODE1 get http://dns:5300");
        has(&project.inside("client", "wget -qO- http://10.77.0.2"), &["shop_dns.1"]);
    };
    check();

    let (db, dns) = (project.tasks("db"), project.tasks("dns"));
    shell.change("docker service scale --detach shop_db=2");
    shell.change("docker service update --detach --force --update-monitor 100ms shop_dns");
    shell.soon("docker service inspect -f '{{.UpdateStatus.State}}' shop_dns", "completed");
    lab.await_running("shop_db", 2);
    assert!(project.tasks("db").is_superset(&db) && project.tasks("dns").is_disjoint(&dns));
    check();
    has(&project.exits(0, "docker inspect shop_db"), &[r#""HostIP": "127.0.0.1""#]);
    shell.says("docker service scale shop_dns=2", "has ipv4_address, so it can run only one task");
}

/// The check calls the service's own name, and passes once the test has written its page.
const CONTAINER: &str = r#"
services:
  web:
    image: keeper
    container_name: site
    command: sh -c 'echo "$$GREETING"; exec httpd -f -h /data'
    init: true
    environment: { GREETING: "{{ x }}" }
    healthcheck: { test: "wget -qO- http://web/page", interval: 1h, retries: 1 }
    privileged: true
    shm_size: 128m
    devices: ["/dev/zero:/dev/nothing"]
"#;

#[test]
fn a_task_starts_slowly_under_its_own_names_and_keeps_its_devices_and_its_images_volume() {
    let Some(shell) = swarm(1, 0) else { return };
    let import = ["import", "--change", "VOLUME /data", "-", "keeper"];
    shell.lab.docker_with_input(1, &import, &skep_e2e::busybox_tar()).ok();
    let project = Project::new(&shell, "shop", CONTAINER);
    project.exits(0, &format!("{DEPLOY} --detach"));
    shell.soon("docker inspect -f '{{.State.Health.Status}} {{ge (len .State.Health.Log) 2}}' site", "starting true");
    has(&project.exits(0, "docker logs site"), &["{{ x }}"]);
    let first = project.tasks("web");
    project.exits(0, "docker exec site sh -c 'echo kept > /data/page'");
    shell.lab.await_running("shop_web", 1);
    assert_eq!(project.tasks("web"), first);

    shell.change("docker service update --detach --update-monitor 100ms --env-add NEW=yes shop_web");
    shell.soon("docker service inspect -f '{{.UpdateStatus.State}}' shop_web", "completed");
    let script = "echo new=$NEW; cat /data/page; grep /dev/shm /proc/mounts; test -c /dev/nothing && echo device";
    has(
        &project.exits(0, &format!("docker exec site sh -c '{script}'")),
        &["new=yes", "kept", "size=131072k", "device"],
    );
    assert_eq!(shell.sh("docker inspect -f '{{.HostConfig.Privileged}}' site").ok().trim(), "true");
}

/// The new task waits for the old one's port, and its host must keep the network meanwhile.
#[test]
fn a_global_service_with_a_host_port_is_updated_again_and_again() {
    let Some(shell) = swarm(1, 2) else { return };
    let compose = "services: {web: {image: busybox, command: httpd -f, stop_grace_period: 0s, environment: [ROUND], \
                   ports: [{target: 80, published: 8093, mode: host}], deploy: {mode: global}}}";
    Project::new(&shell, "shop", compose);
    for round in 0..4 {
        shell.sh(&format!("cd shop; ROUND={round} {DEPLOY}")).ok();
    }
}
