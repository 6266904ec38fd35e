//! Tests of `skep setup`, which installs skep on servers over SSH and joins them into a swarm.

use std::sync::atomic::Ordering;

use skep_e2e::shell::Shell;
use skep_e2e::{LATER, SOON, eventually};

use super::bare::{boot, interrupt, laptop, name_server, on, servers};
use crate::deploy::project::{Project, has};

#[test]
fn a_wrong_key_a_full_disk_an_old_kernel_and_a_closed_port_are_named_before_anything_changes() {
    let Some(shell) = servers(2) else { return };
    let refusal = || laptop(&shell, "skep setup -y root@server1 root@server2").fails("nothing was changed");
    on(&shell, 1, "mv /etc/ssh/keys /etc/ssh/other");
    on(&shell, 2, "mount -t tmpfs -o size=9m small /var/lib");
    has(&refusal(), &["server1: it does not accept your SSH key", "server2: its disk is full"]);
    // Root's key has the command that cloud-init gives it.
    let sentence = r#"echo 'Please login as the user \"ubuntu\" rather than the user \"root\".'; exit 142"#;
    shell.write("keys", &format!("command=\"{sentence}\" {}\n", shell.sh("cat key.pub").ok()));
    on(&shell, 1, &format!("cp {}/keys /etc/ssh/keys", shell.folder.path().display()));
    has(&refusal(), &["name ubuntu@server1 instead", "status 142", "rather than the user"]);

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
    has(
        &refusal(),
        &[
            "server1: kernel: Linux 4.19.0",
            "server2: closed from",
            ": 4789/udp.",
            "`nft insert rule ip own in 'ip saddr",
        ],
    );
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

/// Runs a script on the first server while its daemon is stopped.
fn restart_after(shell: &Shell, script: &str) {
    on(shell, 1, &format!("systemctl disable --now skep.service; {script}; systemctl enable --now skep.service"));
    eventually(LATER, "the manager is back", || shell.lab.on(1, &["skep", "node", "ls"]).stdout.contains("leader"));
}

#[test]
fn a_swarm_is_ready_only_when_visitors_get_in_and_names_are_found() {
    let Some(shell) = servers(1) else { return };
    let setup = || laptop(&shell, "skep setup -y root@server1").ok();
    let knows_names = name_server(&shell);
    // The rules of Oracle's images, and a provider's firewall that the packets for port 443 do not pass.
    on(
        &shell,
        1,
        "for rule in '-m state --state ESTABLISHED' '-i lo' '-p tcp --dport 22'; do
             iptables -A INPUT $rule -j ACCEPT
         done
         iptables -A INPUT -j DROP
         nft 'table netdev outer { chain in { type filter hook ingress device eth0 priority 0; }; }'
         nft add rule netdev outer in tcp dport 443 drop",
    );
    knows_names.store(false, Ordering::SeqCst);
    let said = setup();
    let command = "iptables -I INPUT -p tcp -m multiport --dports 80,443 -j ACCEPT";
    has(&said, &[command, "packets for port 443 of", "do not reach the host", "daemon does not find the name"]);
    assert!(!said.contains("ready"), "{said}");
    has(&on(&shell, 1, "skep doctor || true"), &[command]);
    has(&laptop(&shell, "skep network doctor").ok(), &["On node1 iptables' chain INPUT closes 80/tcp, 443/tcp"]);

    on(&shell, 1, &format!("{command}; nft delete table netdev outer"));
    knows_names.store(true, Ordering::SeqCst);
    let by_ipv6 = format!("skep setup -y 'root@[::ffff:{}]:22'", shell.lab.address(1));
    has(&laptop(&shell, &by_ipv6).ok(), &["The swarm production is ready"]);

    // Containers now ask a server that is not there.
    let settings = r#""dns": ["127.0.0.9"], "dns-opts": ["timeout:1", "attempts:1"]"#;
    restart_after(&shell, &format!("sed -i 's/^{{/{{{settings}, /' /etc/docker/daemon.json"));
    has(&setup(), &["but a container does not"]);
}

#[test]
fn a_lone_manager_gets_another_address_when_the_next_host_cannot_reach_it() {
    let Some(shell) = servers(2) else { return };
    let _name_server = name_server(&shell);
    // Only the first server has this address, and packets to it do not leave the lab.
    on(&shell, 1, "ip address add 10.19.0.5/32 dev eth0");
    for host in [1, 2] {
        on(&shell, host, "ip route add unreachable 10.19.0.0/16");
    }
    laptop(&shell, "skep setup -y root@server1 --subnet 10.19.0.0/16").ok();
    let shop = Project::new(&shell, "shop", "services: {web: {image: skep/whoami, labels: {skep.http: shop.test}}}");
    laptop(&shell, "cd shop; skep deploy --monitor 0s; docker -c production swarm update --task-history-limit 9").ok();
    let tasks = shop.tasks("web");
    restart_after(&shell, "ip address delete 10.19.0.5/32 dev eth0");

    has(&on(&shell, 1, "skep doctor || true"), &["advertises 10.19.0.5"]);
    let plan = format!("change its address from 10.19.0.5 to {}", shell.lab.address(1));
    has(&laptop(&shell, "skep setup --dry-run root@server1").ok(), &[&plan]);
    has(&laptop(&shell, "skep setup -y root@server1 root@server2").ok(), &[&plan, "is ready"]);
    shell.soon("get -H 'Host: shop.test' $NODE2", "Hostname");
    assert_eq!(shop.tasks("web"), tasks);
    has(&laptop(&shell, "docker -c production info").ok(), &["Task History Retention Limit: 9"]);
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
    laptop(&shell, "skep --context production backup target change-key >new").ok();
    shell.sh("cd .docker/skep; cmp ../../new production/recovery.key; cmp production/recovery.key.until-* staging/recovery.key").ok();
    shell.sh("cd .docker/skep; cp staging/recovery.key production").ok();
    has(&laptop(&shell, "skep --context production backup status").stderr, &["does not open the backups"]);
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
