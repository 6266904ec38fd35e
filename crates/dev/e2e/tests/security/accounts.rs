//! Tests of account security: two-factor codes, which oathtool generates, and the listing and revoking of sessions.

use serde_json::{Value, json};
use skep_e2e::shell::Shell;

use crate::operations::setup::swarm;

/// Signs in as `ada` on a manager, and returns the status and the answer.
fn sign_in(shell: &Shell, host: usize, mut body: Value) -> (u16, Value) {
    (body["Name"], body["Password"]) = ("ada".into(), "correct-horse".into());
    let answer = shell
        .sh(&format!("TO=$NODE{host}; get -k -c jar -w '%{{http_code}}' --json '{body}' https://$TO/skep/sign-in"))
        .ok();
    let (text, status) = answer.split_at(answer.len() - 3);
    (status.parse().expect("a status"), serde_json::from_str(text).expect("JSON"))
}

fn is_open(shell: &Shell, session: &Value) -> bool {
    shell.sh(&format!("get -f -b jar -H X-Skep-CSRF:{} https://$NODE1/skep/session", session["CSRF"])).code == 0
}

fn code(shell: &Shell, key: &Value, seconds_ahead: u8) -> String {
    shell.sh(&format!("oathtool --totp -b -N '{seconds_ahead} seconds' {key}")).ok()
}

/// Returns the key, and the answer to the sign-in.
fn enrol(shell: &Shell) -> (Value, Value) {
    let offer: Value = serde_json::from_str(&shell.sh("get https://$NODE1/skep/sign-in/enrolment").ok()).expect("JSON");
    (
        offer["Key"].clone(),
        sign_in(shell, 1, json!({"NewKey": offer["Key"], "NewCode": code(shell, &offer["Key"], 0)})).1,
    )
}

#[test]
fn a_demanded_second_factor_takes_each_code_once_and_root_resets_it() {
    let Some(shell) = swarm(2, 0) else { return };
    let (_, weak) = sign_in(&shell, 1, json!({}));
    assert!(is_open(&shell, &weak));
    shell.sh("skep settings set dashboard.second-factor=admins").ok();
    assert!(!is_open(&shell, &weak));
    assert_eq!(sign_in(&shell, 1, json!({})).0, 428);

    let (key, enrolled) = enrol(&shell);
    assert!(is_open(&shell, &enrolled));
    assert_eq!(sign_in(&shell, 1, json!({})).0, 401);
    assert!(enrol(&shell).1["CSRF"].is_null(), "the password alone replaces no factor");
    shell.soon("TO=$NODE2 get -k https://$NODE2", "<title>skep");
    for once in [code(&shell, &key, 30).into(), enrolled["RecoveryCodes"][0].clone()] {
        assert_eq!([1, 2, 1].map(|host| sign_in(&shell, host, json!({"Code": once})).0), [200, 403, 403]);
    }
    shell.says("skep account ls", "yes, 9 recovery codes");
    shell.sh("skep account reset-second-factor ada").ok();
    assert_eq!(shell.sh("skep account sessions -q").ok(), "");

    let (key, _) = enrol(&shell);
    shell.lab.lab(&["kill", "node2"]).ok();
    let once = json!({"Code": code(&shell, &key, 30)});
    assert_eq!([(); 2].map(|()| sign_in(&shell, 1, once.clone()).0), [200, 403], "without a leader");
}

#[test]
fn sessions_are_listed_and_ended_but_not_by_another_user() {
    let Some(shell) = swarm(1, 0) else { return };
    let viewer = shell.sh("skep token create viewer").ok();
    for reference in ["$(skep account sessions -q)", "ada"] {
        let (_, session) = sign_in(&shell, 1, json!({}));
        shell.soon("skep account sessions", "curl/");
        shell.says(&format!("get --oauth2-bearer {viewer} https://$NODE1/skep/sessions"), "[]");
        shell.says(
            &format!("get --oauth2-bearer {viewer} -X DELETE https://$NODE1/skep/sessions/{reference}"),
            "not found",
        );
        assert!(is_open(&shell, &session));
        shell.sh(&format!("skep account sign-out {reference}")).ok();
        assert!(!is_open(&shell, &session));
        assert_eq!(shell.sh("skep account sessions -q").ok(), "");
    }
}

#[test]
fn a_restore_on_the_manager_keeps_a_rotated_root_and_its_workers() {
    let Some(shell) = swarm(1, 1) else { return };
    shell.sh("echo word >word; skep swarm backup --passphrase-file word state; docker swarm ca --rotate").ok();
    let authority = "docker swarm ca; docker swarm join-token --quiet worker";
    let rotated = shell.sh(authority).ok();
    shell.sh("skep swarm restore --passphrase-file word --force state").ok();
    assert_eq!(shell.sh(authority).ok(), rotated);
    shell.sh("docker service create --detach --name web --constraint node.role==worker skep/whoami").ok();
    shell.lab.await_running("web", 1);
}

#[test]
fn a_restore_brings_no_revoked_session_back() {
    let Some(shell) = swarm(1, 0) else { return };
    let (_, session) = sign_in(&shell, 1, json!({}));
    shell.sh("echo word >word; skep swarm backup --passphrase-file word state; skep account sign-out ada; skep swarm restore --passphrase-file word --force state").ok();
    let token = shell.sh("skep token create viewer").ok();
    shell.soon(&format!("get --oauth2-bearer {token} https://$NODE1/skep/session"), "viewer");
    assert!(!is_open(&shell, &session));
}

#[test]
fn a_restore_brings_no_removed_account_or_replaced_token_back() {
    let Some(shell) = swarm(1, 0) else { return };
    shell.sh("echo correct-horse | skep account create bob --role admin --password-stdin").ok();
    shell.sh("skep token create leaked; skep token create kept; echo word >word; skep swarm backup --passphrase-file word state").ok();
    shell.sh("skep account rm bob; skep token rm leaked; skep token create leaked").ok();
    shell.sh("skep swarm restore --passphrase-file word --force state").ok();
    let left = shell.sh("skep account ls; skep token ls").ok();
    assert!(left.contains("ada") && left.contains("kept"), "{left}");
    assert!(!left.contains("bob") && !left.contains("leaked"), "{left}");
}
