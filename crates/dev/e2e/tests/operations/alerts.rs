//! Tests that alerts are delivered by webhook, ntfy and email.

use std::sync::atomic::Ordering;

use skep_e2e::shell::Shell;
use skep_e2e::{Following, Lab};

use crate::operations::setup::{CREATE, Inbox};

#[test]
fn each_problem_is_sent_once_and_resolved_also_by_the_next_leader() {
    let Some(shell) = Shell::of(Lab::swarm(3, 0)) else { return };
    let [hook, ntfy, mail] = [Inbox::http, Inbox::http, Inbox::smtp].map(|protocol| Inbox::start(&shell.lab, protocol));
    shell.sh("skep alert test").fails("there is no channel");
    let channels = format!(
        "alerts.webhook=http://$MACHINE:{} alerts.ntfy=http://:word@$MACHINE:{}/topic alerts.smtp=smtp://$MACHINE:{}",
        hook.port, ntfy.port, mail.port
    );
    shell.says(
        &format!("skep settings set alerts.delay=1s alerts.disk-percent=100 {channels}; skep alert test"),
        "alerts.mail-to",
    );
    assert!(
        !shell
            .sh("skep settings set alerts.mail-to=ops@a.test; skep alert test; skep settings ls")
            .ok()
            .contains(":word")
    );

    hook.fails_once.store(true, Ordering::SeqCst);
    shell
        .sh("openssl req -x509 -nodes -newkey ed25519 -subj /CN=a -keyout key -addext subjectAltName=DNS:old.test >new")
        .ok();
    shell.sh("openssl x509 -in new -key key -days 0 | cat key - >old.pem").ok();
    shell.sh("docker secret create -l skep.proxy=certificate old old.pem").ok();
    hook.gets(&[r#""firing":{"certificate-ending/old.test""#]);
    shell.sh(&format!("{CREATE} --name bad --restart-condition none --entrypoint /missing skep/whoami")).ok();
    ntfy.gets(&["POST /topic?title=", "authorization: Basic", "Service bad is failing", "/missing"]);
    mail.gets(&["To: ops@a.test", "Service bad is failing"]);
    shell.soon("skep alert ls -q", "task-failing/bad");

    // Samples come sooner for a watcher.
    let leader = shell.lab.await_leader(1);
    let _watch = Following::start(
        shell.script(&format!("exec curl -s --unix-socket {} http://d/skep/watch", shell.lab.socket(leader))),
    );
    shell.sh("skep settings set alerts.disk-percent=1").ok();
    hook.gets(&["disk-filling/node2"]);

    let [second, third] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    shell.lab.lab(&["kill", &format!("node{leader}")]).ok();
    hook.gets(&[&format!("node-down/node{leader}")]);
    assert_eq!([hook.gets(&["old.test"]), ntfy.gets(&["old.test"])], [1, 1]);
    shell.lab.change(second, "secret rm old");
    mail.gets(&["Resolved: The certificate for old.test"]);
    shell.lab.lab(&["kill", &format!("node{third}")]).ok();
    hook.gets(&["no-leader/swarm"]);
}
