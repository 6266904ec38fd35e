//! Tests of the TCP port on which managers serve the web dashboard, and of signing in through that port.

use skep_e2e::Lab;
use skep_e2e::shell::Shell;

use crate::operations::setup::{ACCOUNT, CREATE, swarm};

const PAGE: &str = "<title>skep";

#[test]
fn the_port_opens_with_the_first_account_and_takes_nothing_from_services() {
    let Some(shell) = Shell::of(Lab::swarm(1, 1)) else { return };
    shell.sh("skep dashboard").fails("there is no account");
    shell.sh("get -k https://$NODE1").fails("(7)");
    shell.sh(ACCOUNT).ok();
    shell.soon("skep proxy ca >ca.pem; get --cacert ca.pem https://node1", PAGE);
    shell.soon("TO=$NODE2 get -ki https://$NODE2", &format!("location: https://{}", shell.lab.address(1)));
    shell.sh("get http://$NODE1").fails("(7)");
    assert_eq!(
        shell.sh("docker secret ls -q; docker events --since 1h --until 0s -f type=secret | grep skep: || :").ok(),
        ""
    );
    shell.sh("docker secret rm skep:account:ada").finds_nothing("not found");

    shell.sh(&format!("{CREATE} --name web -l skep.http=web.test skep/whoami")).ok();
    shell.soon("get -k https://web.test", "Hostname:");
    shell.says("get -k https://other.test", "404");
    shell.says("get --cacert ca.pem https://$NODE1", PAGE);
    shell
        .sh("skep proxy set 'http.routers.a.rule=Path(`/a`)' http.routers.a.tls http.routers.a.service=noop@internal")
        .ok();
    shell.soon("skep dashboard", "a router on port 443 can match");
    shell.says("get -k https://$NODE1", "404");
    shell.sh("skep settings set dashboard.domain=swarm.test").ok();
    shell.soon("get --cacert ca.pem https://swarm.test", PAGE);
    shell.sh("TO=$NODE2 get --cacert ca.pem https://swarm.test").fails("certificate");

    shell.sh("docker service update -d --publish-add 443:80 web").ok();
    shell.soon("get http://$NODE1:443", "Hostname:");
    shell.sh("skep dashboard").fails("the service web publishes port 443");
    shell.soon("skep settings set dashboard.port=8443; get -k https://any.name:8443", PAGE);
    shell.sh("skep account rm ada").ok();
    shell.soon("get -k https://$NODE1:8443", "(7)");
}

#[test]
fn hashing_passwords_leaves_no_memory_behind() {
    let Some(shell) = swarm(1, 0) else { return };
    let heap_kib = || -> u64 {
        let status = shell.lab.on(1, &["sh", "-c", "awk '/^RssAnon/ { print $2 }' /proc/$(cat /run/skep.pid)/status"]);
        status.ok().parse().unwrap()
    };
    let before = heap_kib();
    shell.sh("for _ in 1 2 3; do echo correct-horse | skep account update ada --password-stdin; done").ok();
    assert!(heap_kib() < before + 10_000, "{before} KiB before");
}

#[test]
fn a_backup_has_accounts_tokens_and_settings() {
    let Some(shell) = swarm(1, 0) else { return };
    shell.sh("skep token create ci >token; skep settings set dashboard.port=8443; echo word >word; skep swarm backup --passphrase-file word file").ok();
    shell.sh("docker swarm leave --force").ok();
    shell.soon("get https://$NODE1:8443", "(7)");
    shell.sh("skep swarm restore --passphrase-file word --advertise-addr $NODE1 file").ok();
    shell.soon("get --oauth2-bearer $(cat token) https://$NODE1:8443/skep/session", "token ci");
}

#[test]
fn sessions_work_on_every_manager_and_end() {
    let Some(shell) = swarm(2, 0) else { return };
    let attempt = |password: &str| {
        format!(r#"get -c jar https://localhost/skep/sign-in -d '{{"Name":"Ada","Password":"{password}"}}'"#)
    };
    let sign_in = |password: &str| shell.sh(&format!("{} | cut -d'\"' -f4 >csrf", attempt(password))).ok();
    let session = "get -b jar -H \"X-Skep-CSRF: $(cat csrf)\" https://localhost/skep/session";
    for ending in [&format!("{session}/end -X POST"), "echo correct-horse | skep account update ada --password-stdin"] {
        sign_in("correct-horse");
        shell.soon(&format!("TO=$NODE2 {session}"), "account ada");
        shell.says("get -b jar https://localhost/services", "sign in again");
        shell.says(&format!("{session} -H 'Sec-Fetch-Site: same-site'"), "other sites");
        shell.sh(ending).ok();
        shell.soon(&format!("TO=$NODE2 {session}"), "the session has ended");
    }
    shell.lab.lab(&["kill", "node2"]).ok();
    sign_in("correct-horse");
    shell.says(session, "account ada");
    shell.says(&attempt("wrong"), "wrong name or password");
    shell.soon(&attempt("wrong"), "too many attempts");
}
