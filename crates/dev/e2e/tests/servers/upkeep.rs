//! Tests of server maintenance from a laptop: rebooting the servers, replacing a dead server, and uninstalling skep.

use skep_e2e::shell::Shell;
use skep_e2e::{Following, LATER, eventually};

use super::bare::{ON_LAPTOP, boot, laptop, on, servers};
use crate::deploy::project::{DEPLOY, Project, has};

const SETUP: &str = "skep setup -y deploy@server1 root@server2";
const SHOP: &str = "
services:
  web: {image: skep/whoami, labels: {skep.http: 'http://shop.test'}}
  db:
    image: busybox
    command: sleep 1d
    stop_grace_period: 0s
    restart: always
    volumes: ['data:/data']
    deploy: {placement: {constraints: [node.role == worker]}}
volumes: {data: }";
const READ_ROW: &str = "cd shop; skep exec -T db cat /data/row";

/// Returns a manager, and a worker whose volume has a row.
fn shop() -> Option<Shell> {
    let shell = servers(2)?;
    laptop(&shell, SETUP).ok();
    shell.lab.give_busybox();
    Project::new(&shell, "shop", SHOP);
    laptop(&shell, &format!("cd shop; {DEPLOY}; skep exec -T db sh -c 'echo kept >/data/row; sync'")).ok();
    Some(shell)
}

#[test]
fn servers_are_rebooted_one_by_one_and_the_data_stays_where_it_is() {
    let Some(shell) = shop() else { return };
    let is_asked = |host: usize| shell.lab.on(host, &["test", "-e", "/run/reboot-asked"]).code == 0;
    has(&laptop(&shell, "skep node reboot").fails("--yes"), &["node2 (worker): shop_db will be away"]);

    let mut reboots = Following::start(shell.script(&format!("{ON_LAPTOP} skep node reboot --yes 2>&1")));
    for (host, other) in [(2, 1), (1, 2)] {
        eventually(LATER * 3, "the host is told to reboot", || is_asked(host));
        assert_eq!(laptop(&shell, READ_ROW).ok(), "kept");
        shell.sh(&format!("skep lab kill --name $LAB node{host}; skep lab start --name $LAB node{host}")).ok();
        assert!(!is_asked(other), "two hosts are down at once");
        boot(&shell, host);
    }
    eventually(LATER * 3, "the last host is back", || reboots.seen().contains("node1: is back"));
    assert_eq!(reboots.await_end(), 0);
    assert_eq!(on(&shell, 2, "cat /var/lib/skep/volumes/shop_data/_data/row"), "kept");
}

#[test]
fn forgetting_a_dead_server_names_its_volumes_and_domains_and_starts_no_task_empty() {
    let Some(shell) = shop() else { return };
    shell.lab.lab(&["kill", "node2"]).ok();
    shell.soon("docker node ls", "Down");
    let said = laptop(&shell, "skep setup -y deploy@server1 --forget node2").ok();
    has(&said, &["the volume shop_data was there; it has NO backup", "DNS records of shop.test"]);
    assert_eq!(shell.sh("docker node ls -q | wc -l").ok(), "1");
    shell.says("skep volume ls", "shop_data");
    assert_eq!(shell.sh("docker ps -aq -f name=shop_db").ok(), "");
}

#[test]
fn uninstalling_leaves_only_the_data_and_a_new_setup_finds_it() {
    let Some(shell) = shop() else { return };
    laptop(&shell, "skep setup --uninstall -y deploy@server1").fails("the swarm also has node2");
    laptop(&shell, &format!("{SETUP} --uninstall")).ok();
    for host in [1, 2] {
        let left =
            "command -v skep; pgrep -af 'skep [dsc]|sleep [1]d'; nft list tables; ls /etc/units | grep skep; true";
        assert_eq!(on(&shell, host, &format!("set +e; {left}")), "");
    }
    assert_eq!(on(&shell, 2, "cat /var/lib/skep/volumes/shop_data/_data/row"), "kept");
    assert!(!laptop(&shell, "skep context ls").stdout.contains("production"));

    laptop(&shell, SETUP).ok();
    shell.soon(&format!("{ON_LAPTOP} skep ps -a -p shop; {READ_ROW}"), "kept");
}
