//! A test fixture: servers that run only sshd, and a laptop that has only skep's CLI. The laptop reaches the servers
//! over SSH as `server1`, `server2` and so on.

use std::net::UdpSocket;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skep_e2e::shell::Shell;
use skep_e2e::{Lab, Ran, client_binary, skep_binary};

pub(super) fn servers(count: u8) -> Option<Shell> {
    let mut shell = Shell::of(Lab::hosts(count))?;
    let home = shell.folder.path().display().to_string();
    let client = client_binary();
    let names = String::from_iter(
        (1..=shell.lab.size()).map(|host| format!("Host server{host}\nHostName {}\n", shell.lab.address(host))),
    );
    let common =
        "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel ERROR\nKexAlgorithms curve25519-sha256";
    shell.write("ssh_config", &format!("{common}\nIdentityFile {home}/key\n{names}"));
    shell.write("ssh", &format!("#!/bin/sh\nexec /usr/bin/ssh -F {home}/ssh_config \"$@\"\n"));
    shell.write("boot.sh", include_str!("boot.sh"));
    shell.write("systemctl", include_str!("systemctl.sh"));
    shell.sh(&format!("ssh-keygen -q -t ed25519 -N '' -f key; install -Dt bin ssh; ln -s {client:?} bin/skep")).ok();
    (1..=shell.lab.size()).for_each(|host| boot(&shell, host));
    shell.export("HOME", &home);
    shell.export("DOCKER_CONFIG", &format!("{home}/.docker"));
    shell.export("PATH", &format!("{home}/bin:{}", std::env::var("PATH").expect("a search path")));
    shell.export("SKEP_DOWNLOADS", &skep_binary().to_string_lossy());
    Some(shell)
}

pub(super) fn boot(shell: &Shell, host: usize) {
    let disk = shell.lab.data_root(host).with_file_name("server");
    shell
        .sh(&format!("skep lab exec --name $LAB node{host} -- sh -e $PWD/boot.sh {disk:?} $PWD \"$SKEP_E2E_DOCKERD\""))
        .ok();
}

/// Begins a script in which `skep` is the client, and no variable names a daemon.
pub(super) const ON_LAPTOP: &str = "unset -f skep; unset DOCKER_HOST;";

pub(super) fn laptop(shell: &Shell, script: &str) -> Ran {
    shell.sh(&format!("{ON_LAPTOP} {script}"))
}

#[track_caller]
pub(super) fn on(shell: &Shell, host: usize, script: &str) -> String {
    shell.lab.on(host, &["sh", "-ec", script]).ok()
}

/// Kills the client when it prints `text`.
#[track_caller]
pub(super) fn interrupt(shell: &Shell, command: &str, text: &str) {
    use std::io::BufRead;
    let mut script = shell.script(&format!("{ON_LAPTOP} exec {command} 2>&1"));
    let mut client = script.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("sh runs");
    let mut lines = std::io::BufReader::new(client.stdout.take().expect("piped")).lines().map_while(Result::ok);
    let was_printed = lines.any(|line| {
        eprintln!("{line}");
        line.contains(text)
    });
    client.kill().and_then(|()| client.wait()).expect("the client ends");
    assert!(was_printed, "`{command}` has not printed {text:?}");
}

/// Gives the servers a name server on this machine. It knows every name while the result is true, and ends when that is
/// dropped.
#[must_use]
pub(super) fn name_server(shell: &Shell) -> Arc<AtomicBool> {
    const NO_SUCH_NAME: u8 = 3;
    const TYPE_A: [u8; 4] = [0, 1, 0, 1];
    let address = shell.lab.machine_address();
    let socket = UdpSocket::bind((address.as_str(), 53)).expect("port 53 is free in the lab's network");
    for host in 1..=shell.lab.size() {
        on(shell, host, &format!("echo nameserver {address} >/etc/resolv.conf"));
    }
    let knows_names = Arc::new(AtomicBool::new(true));
    let switch = Arc::downgrade(&knows_names);
    socket.set_read_timeout(Some(Duration::from_millis(50))).expect("a time limit");
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Some(knows) = switch.upgrade() {
            let Ok((length @ 12.., client)) = socket.recv_from(&mut query) else { continue };
            let mut reply = query[..length].to_vec();
            reply[2..4].copy_from_slice(&[0x81, 0x80]);
            if !knows.load(Ordering::SeqCst) {
                reply[3] |= NO_SUCH_NAME;
            } else if reply.ends_with(&TYPE_A) {
                // The reply has one record: the name is at 127.0.0.1, with a TTL of 0.
                reply[7] = 1;
                reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1]);
            }
            let _ = socket.send_to(&reply, client);
        }
    });
    knows_names
}
