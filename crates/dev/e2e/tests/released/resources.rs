//! Tests that an upgrade keeps accounts, tokens, sessions, settings and certificates. Earlier releases of skep store
//! these differently: in swarm secrets and labels that users cannot see.

use skep_e2e::shell::Shell;
use skep_e2e::{LATER, eventually};

use crate::released::hosts::{
    DECEMBER, NOVEMBER, SECOND, THIRD, Upgrade, is_converted, load_on_all_hosts, new_program, released,
};

/// Makes one of everything, with the program `$MAKER`.
const MAKE: &str = r#"skep() { "$MAKER" "$@"; }
    echo correct-horse | skep account create ada --role admin --password-stdin
    skep token create ci --role operator:shop >token
    skep settings set alerts.delay=77s dashboard.port=8443
    skep proxy set providers.swarm.exposedbydefault=false
    docker network create -d overlay front
    docker service create -d --no-resolve-image --name web --replicas 4 --network front -p 8080:80 \
        -l skep.http=web.test -l skep.east-west=80 skep/whoami"#;

/// Signs in twice, and ends the second session. `curl` keeps the cookies in the files `open` and `ended`.
const SIGN_IN: &str = r#"for jar in open ended; do
        get -f -c $jar https://localhost:8443/skep/sign-in -d '{"Name":"ada","Password":"correct-horse"}' >answer
        cut -d'"' -f4 answer >$jar.csrf
    done
    get -f -b ended -H "X-Skep-CSRF: $(cat ended.csrf)" -X POST https://localhost:8443/skep/session/end"#;

const DEPLOY: &str = "echo 'services: {app: {image: skep/whoami}}' | skep deploy -f - -p shop --monitor 0s";

const FINGERPRINT: &str =
    "openssl s_client -connect $TO:443 -servername web.test </dev/null 2>/dev/null | openssl x509 -fingerprint -noout";

/// Makes everything through the first host, and returns the fingerprint of the route's certificate.
fn make_everything(shell: &mut Shell, program: &std::path::Path) -> String {
    shell.export("MAKER", program.to_str().expect("a plain path"));
    shell.export("CURL_CA_BUNDLE", "ca.pem");
    shell.sh(MAKE).ok();
    shell.soon("skep proxy ca >ca.pem; get https://web.test", "Hostname");
    shell.soon("skep proxy certificates", "*.web.skep");
    shell.soon("get https://localhost:8443", "<title>skep");
    shell.sh(SIGN_IN).ok();
    shell.sh(&format!("TO=$NODE1; {FINGERPRINT}")).ok()
}

/// Checks that everything works through a manager.
#[track_caller]
fn check_everything(shell: &Shell, manager: usize, fingerprint: &str) {
    let soon = |script: &str, text: &str| {
        shell.soon(&format!("export TO=$NODE{manager} DOCKER_HOST=$HOST{manager}; {script}"), text);
    };
    let session =
        |jar| format!(r#"get -b {jar} -H "X-Skep-CSRF: $(cat {jar}.csrf)" https://localhost:8443/skep/session"#);
    soon(&session("open"), "account ada");
    soon(&session("ended"), "the session has ended");
    soon(r#"get https://localhost:8443/skep/sign-in -d '{"Name":"ada","Password":"correct-horse"}'"#, "CSRF");
    soon("get --oauth2-bearer $(cat token) https://localhost:8443/skep/session", "operator:shop");
    soon("skep settings ls", "77s");
    soon("skep proxy settings", "providers.swarm.exposedbydefault");
    soon("get https://web.test", "Hostname");
    soon(FINGERPRINT, fingerprint);
}

/// Checks that a restore has ended the open session, and kept all else.
#[track_caller]
fn check_restored(shell: &Shell, fingerprint: &str) {
    shell.soon("get --oauth2-bearer $(cat token) https://localhost:8443/skep/session", "operator:shop");
    shell.sh(r#"get -Sf -b open -H "X-Skep-CSRF: $(cat open.csrf)" https://localhost:8443/skep/session"#).fails("401");
    shell.sh(SIGN_IN).ok();
    check_everything(shell, 1, fingerprint);
}

/// Checks that users see no trace of the old forms, also after more resources were written.
#[track_caller]
fn check_nothing_is_hidden(shell: &Shell) {
    shell.sh("skep token create last").ok();
    shell.change("docker service update -d --label-add skep.http=web.test,new.test web");
    shell.soon("get https://new.test", "Hostname");
    shell.sh("echo visible | docker secret create visible -").ok();
    let events = "docker events --since 1h --until 0s --filter type=secret --format {{.Actor.Attributes.name}}";
    shell.soon(events, "visible");
    assert_eq!(shell.sh(events).ok(), "visible");
    shell.says("curl -s --unix-socket ${HOST1#unix://} http://d/metrics", "swarm_manager_secrets_total 1\n");
    let swarm = shell.sh("curl -sf --unix-socket ${HOST1#unix://} http://d/swarm").ok();
    assert!(!swarm.contains("skep.proxy."), "{swarm}");
}

#[test]
fn accounts_settings_and_certificates_work_at_every_step_of_an_upgrade() {
    let Some((hosts, lab)) = Upgrade::of(DECEMBER) else { return };
    let Some(mut shell) = Shell::of(lab) else { return };
    let fingerprint = make_everything(&mut shell, &released(DECEMBER));
    let lab = &shell.lab;
    lab.await_running("web", 4);
    let load = load_on_all_hosts(lab);

    // The worker comes last here, so that new managers run for a while with the old forms.
    let leader = lab.await_leader(1);
    for node in (1..=3).filter(|node| *node != leader).chain([leader, 4]) {
        assert!(!is_converted(lab, 1), "converted before node{node} was upgraded");
        if node == 4 {
            let refusal = shell.sh(DEPLOY).fails("node4");
            assert!(refusal.contains("upgrade"), "{refusal}");
            shell.sh("skep settings set network.anywhere=true").fails("node4");
            assert_eq!(shell.sh("docker service ls --format {{.Name}}").ok(), "web");
        }
        hosts.upgrade(lab, node);
        for manager in 1..=3 {
            check_everything(&shell, manager, &fingerprint);
            // Each manager reads what its neighbour wrote, whichever release they run.
            let reader = manager % 3 + 1;
            shell.sh(&format!("skep token create t{node}-{manager} -H $HOST{manager} >newest")).ok();
            let read =
                format!("TO=$NODE{reader} get --oauth2-bearer $(cat newest) https://localhost:8443/skep/session");
            shell.soon(&read, &format!("token t{node}-{manager}"));
        }
        // The leader orders a certificate, and the worker's proxy gets it.
        shell.change(&format!("docker service update -d --label-add skep.http=web.test,after{node}.test web"));
        shell.soon(&format!("TO=$NODE4 get https://after{node}.test"), "Hostname");
    }
    eventually(LATER, "all managers have converted the state", || (1..=3).all(|manager| is_converted(lab, manager)));
    (1..=3).for_each(|manager| check_everything(&shell, manager, &fingerprint));
    let (answered, lost) = load.so_far();
    assert!(lost.is_empty() && answered > 100, "{answered} answered, lost: {lost:?}");
    drop(load);
    check_nothing_is_hidden(&shell);

    // Only managers read resources, so a worker can still go back.
    hosts.install(lab, 4, &released(DECEMBER));
    // The manual has this step for going back. A lab's daemon starts again at once, so it is restarted after it.
    lab.on(4, &["pkill", "-x", "skep-(proxy|relay|tunnel|sockets)"]).ok();
    hosts.install(lab, 4, &released(DECEMBER));
    shell.change("docker service update -d --label-add skep.http=web.test,back.test web");
    shell.soon("TO=$NODE4 get https://back.test", "Hostname");
}

/// Runs one host of a released build, lets `fill` use it, and restores its backup with this build.
fn restore(release: &str, fill: impl FnOnce(&mut Shell)) -> Option<(Shell, Upgrade)> {
    let (hosts, lab) = Upgrade::with_size(release, 1, 0)?;
    let mut shell = Shell::of(lab)?;
    shell.export("OLD", released(release).to_str().expect("a plain path"));
    fill(&mut shell);
    shell.sh("$OLD swarm backup swarm.backup; docker swarm leave --force").ok();
    hosts.install(&shell.lab, 1, &new_program());
    shell.sh("skep swarm restore --advertise-addr $NODE1 swarm.backup").ok();
    // A state that has resources gets the newest format before its manager starts, with the record of its restore.
    let has_record = || shell.lab.api("GET", "/skep/recovery", &serde_json::Value::Null).0 == 200;
    eventually(LATER, "the restored swarm is converted", || is_converted(&shell.lab, 1) || has_record());
    Some((shell, hosts))
}

#[test]
fn a_backup_with_hidden_secrets_is_restored_and_converted() {
    let mut fingerprint = String::new();
    let Some((shell, _hosts)) = restore(DECEMBER, |shell| fingerprint = make_everything(shell, &released(DECEMBER)))
    else {
        return;
    };
    check_restored(&shell, &fingerprint);
    check_nothing_is_hidden(&shell);
}

#[test]
fn a_backup_with_resources_and_a_stack_is_restored_and_converted() {
    let mut fingerprint = String::new();
    let fill = |shell: &mut Shell| {
        fingerprint = make_everything(shell, &released(SECOND));
        shell.sh(&DEPLOY.replace("skep deploy", "$OLD deploy")).ok();
    };
    let Some((shell, _hosts)) = restore(SECOND, fill) else { return };
    check_restored(&shell, &fingerprint);
    shell.soon("skep stack ls --format '{{.Name}} {{.Revision}} {{.Tasks}}'", "shop 1 1/1");
}

#[test]
fn a_backup_of_the_last_release_keeps_its_variables() {
    let fill = |shell: &mut Shell| {
        shell.lab.give_busybox();
        let service = "{ image: busybox, pull_policy: never, init: true, command: sleep 1d, environment: [KEY] }";
        shell.write("compose.yaml", &format!("name: shop\nservices: {{ app: {service} }}"));
        shell.sh("$OLD env set --secret KEY=hidden; $OLD deploy --monitor 0s").ok();
        // This client asks for a WebSocket, which that daemon lacks.
        shell.sh("echo correct-horse | $OLD account create ada --role admin --password-stdin").ok();
        shell.sh("$OLD token create ci --role admin >token").ok();
        let by_token = "unset DOCKER_HOST; SSL_CERT_FILE=ca.pem SKEP_URL=https://$NODE1 SKEP_TOKEN=$(cat token) $SKEP";
        shell.soon(&format!("$OLD proxy ca >ca.pem; {by_token} exec -T app env"), "KEY=hidden");
    };
    let Some((shell, _hosts)) = restore(THIRD, fill) else { return };
    shell.soon("skep exec -T app env", "KEY=hidden");
}

#[test]
fn a_backup_of_the_first_release_is_restored_and_converted() {
    let fill = |shell: &mut Shell| {
        shell.sh("echo kept | docker config create settings -").ok();
        shell
            .sh("docker service create -d --no-resolve-image --name web -p 8080:80 --config settings skep/whoami")
            .ok();
    };
    let Some((shell, _hosts)) = restore(NOVEMBER, fill) else { return };
    shell.soon("get http://$NODE1:8080", "Hostname");
    shell.says("docker config inspect --pretty settings", "kept");
    shell.says("skep token create ci >/dev/null; skep token ls", "ci");
}
