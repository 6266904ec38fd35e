//! `skep setup`.

use skep_e2e::{SOON, eventually};

use super::bare::{boot, interrupt, laptop, on, servers};
use crate::deploy::project::{Project, has};

#[test]
fn a_wrong_key_a_full_disk_an_old_kernel_and_a_closed_port_are_named_before_anything_changes() {
    let Some(shell) = servers(2) else { return };
    let refusal = || laptop(&shell, "skep setup -y root@server1 root@server2").fails("nothing was changed");
    on(&shell, 1, "mv /etc/ssh/keys /etc/ssh/other");
    on(&shell, 2, "mount -t tmpfs -o size=9m small /var/lib");
    has(&refusal(), &["server1: it does not accept your SSH key", "server2: its disk is full"]);

    on(
        &shell,
        1,
        "mv /etc/ssh/other /etc/ssh/keys; echo 4.19.0 >/run/old; mount --bind /run/old /proc/sys/kernel/osrelease",
    );
    on(&shell, 2, "mount -o remount,ro,size=9g /var/lib");
    laptop(&shell, "skep setup -y root@server2").fails("Read-only file system");
    on(
        &shell,
        2,
        "test -d /usr/home; umount /var/lib; nft 'table ip own { chain in { type filter hook input priority \
         0; udp dport 4789 drop; }; }'",
    );
    has(&refusal(), &["server1: kernel: Linux 4.19.0", "server2: closed from", ": 4789/udp."]);
    for host in [1, 2] {
        eventually(SOON, "no trace", || on(&shell, host, "ls -A /var/lib; command -v skep || true") == "dpkg");
    }
    assert_eq!(laptop(&shell, "skep context ls -q").ok(), "");
}

#[test]
fn an_interrupted_setup_is_repeated_and_the_same_command_adds_and_replaces_hosts() {
    const SETUP: &str = "skep setup -y deploy@server1 root@server2";
    let Some(shell) = servers(3) else { return };
    interrupt(&shell, SETUP, "server1 is in the swarm");
    laptop(&shell, SETUP).ok();
    let roles = || laptop(&shell, "docker -c production node ls --format '{{.ManagerStatus}}.' | sort | xargs").ok();
    assert_eq!(roles(), ". Leader.");
    let shop = Project::new(&shell, "shop", "services: {web: {image: skep/whoami}}");
    has(
        &laptop(&shell, "cd shop; skep deploy --monitor 0s 2>&1").ok(),
        &["Using the swarm production at ssh://deploy@server1"],
    );
    let tasks = shop.tasks("web");

    laptop(&shell, "skep setup -y root@server3").fails("choose a --name");
    laptop(&shell, &format!("{SETUP} root@server3")).ok();
    assert_eq!(roles(), "Leader. Reachable. Reachable.");
    assert_eq!(shop.tasks("web"), tasks);
    assert_eq!(laptop(&shell, "docker context inspect -f '{{.Name}}'").ok(), "default");
    shell.lab.lab(&["kill", "node1"]).ok();
    shell.soon("docker -H $HOST2 node ls", "Down");
    laptop(&shell, "skep stack ls").fails("production is now reached at ssh://root@server");
    has(&laptop(&shell, "docker -c production node ls; skep stack ls").ok(), &["Down", "shop"]);
    laptop(&shell, "skep login root@server3 --name production").ok();

    shell.sh("skep lab start --name $LAB node1").ok();
    boot(&shell, 1);
    on(&shell, 1, "systemctl disable --now skep.service; skep teardown; rm -r /var/lib/skep");
    shell.soon("docker -H $HOST2 node ls", "Down");
    let refusal = laptop(&shell, &format!("{SETUP} root@server3")).fails("add `--forget node1`");
    assert!(!refusal.contains("4789"), "{refusal}");
    laptop(&shell, &format!("{SETUP} root@server3 --forget node1")).ok();
    assert_eq!(roles(), "Leader. Reachable. Reachable.");
}

#[test]
fn a_name_means_one_swarm_and_its_stored_key_opens_its_backups() {
    const STAGING: &str = "skep setup -y root@server2 --name staging --backup $PWD/backups";
    let Some(shell) = servers(2) else { return };
    laptop(&shell, "mkdir backups; skep setup -y root@server1 --backup $PWD/backups").ok();
    laptop(&shell, STAGING).fails("--recovery-key-file");
    shell.sh("test ! -e .docker/skep/staging/recovery.key").ok();
    laptop(&shell, &format!("{STAGING} --recovery-key-file .docker/skep/production/recovery.key")).ok();
    shell.sh("cd .docker/skep; cmp production/recovery.key staging/recovery.key").ok();
    laptop(&shell, "skep login root@server2 --name production").fails("production is another swarm");
    laptop(&shell, "skep context rm production; skep login root@server2 --name production").ok();
}

#[test]
fn a_command_signs_in_once_however_many_requests_it_makes() {
    let Some(shell) = servers(1) else { return };
    on(&shell, 1, "mkdir /var/lib/backups");
    laptop(&shell, "skep setup -y root@server1; skep backup-target set /var/lib/backups").ok();
    shell.sh(r#"sed -i "1i PermitLocalCommand yes\nLocalCommand echo in >>$PWD/sign-ins" ssh_config"#).ok();
    for command in ["backup now", "service ls", "node ls"] {
        assert_eq!(laptop(&shell, &format!(": >sign-ins; skep {command} >&2; cat sign-ins")).ok(), "in", "{command}");
    }
}
