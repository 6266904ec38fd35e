//! Tests of removing a user's account: the user's API tokens become invalid, and the reply lists the secrets and keys
//! that the user could read and that should now be changed.

use skep_model::admin::access::Token;

use super::stacks::{deploying, refusal, shop};
use super::*;
use crate::token::{digest, find, unnoted_use};

/// `ada` is an admin and `bob` an operator. Each has a token of their own name, and root has `ci`.
fn team() -> Swarm {
    let mut swarm = Swarm::new();
    let requested = shop(|requested| {
        let web = requested.services.get_mut("shop_web").unwrap();
        web.spec.task.container.env = vec!["SMTP_PASSWORD=plain".into(), "SMTP_HOST=mail.test".into()];
    });
    swarm.roll_out(ADMIN, &deploying(requested));
    for (name, role) in [("ada", ADMIN), ("bob", SHOP)] {
        let account =
            Intent::CreateAccount { name: name.into(), role: role.parse().unwrap(), password_hash: "h".into() };
        swarm.ask(ADMIN, &account).unwrap();
    }
    for (name, role, owner) in [("ada", ADMIN, "account ada"), ("bob", SHOP, "account bob"), ("ci", ADMIN, "root")] {
        swarm.ask(ADMIN, &new_token(name, role, owner)).unwrap();
    }
    swarm
}

fn new_token(name: &str, role: &str, owner: &str) -> Intent {
    let digest = digest(&format!("skep_{name}_secret"));
    Intent::CreateToken { name: name.into(), role: role.parse().unwrap(), digest, life: None, made_by: owner.into() }
}

fn new_role(name: &str, role: &str) -> Intent {
    Intent::UpdateAccount { name: name.into(), role: Some(role.parse().unwrap()), password_hash: None }
}

fn remove(swarm: &mut Swarm, name: &str, heir: Option<&str>) -> String {
    let intent = Intent::RemoveAccount { name: name.into(), heir: heir.map(Into::into) };
    swarm.ask(ADMIN, &intent).unwrap().reply.warnings.join("\n")
}

fn makers(swarm: &Swarm) -> Vec<String> {
    swarm.view().all::<Token>().map(|token| format!("{}: {}", token.name, token.spec.made_by)).collect()
}

#[test]
fn the_tokens_of_a_removed_account_end_unless_somebody_takes_them_over() {
    let mut swarm = team();
    forbidden(swarm.ask(SHOP, &Intent::RemoveAccount { name: "ada".into(), heir: None }));
    let told = remove(&mut swarm, "ada", None);
    assert!(told.contains("These tokens of ada have ended: ada."), "{told}");
    assert!(told.contains("these accounts, or set their passwords: bob (operator:shop)."), "{told}");
    assert_eq!(makers(&swarm), ["bob: account bob", "ci: root"]);
    assert!(remove(&mut swarm, "bob", Some("root")).contains("stay valid, also if bob has kept them: bob."));
    assert_eq!(makers(&swarm), ["bob: root", "ci: root"]);
}

#[test]
fn a_removal_lists_the_keys_that_the_role_could_see() {
    let mut swarm = team();
    swarm.ask(ADMIN, &backup_target::set("/backups", |_| ())).unwrap();
    swarm.ask(ADMIN, &new_blob(BlobKind::Secret, "spare", Labels::new())).unwrap();
    let (of_operator, of_admin) = (remove(&mut swarm, "bob", None), remove(&mut swarm, "ada", None));
    for told in [&of_operator, &of_admin] {
        assert!(told.contains("shop_password: change its file or variable") && !told.contains("bank_key"), "{told}");
        assert!(told.contains("  SMTP_PASSWORD in the environment of shop: change .env"), "{told}");
    }
    for command in [
        "`docker swarm join-token --rotate manager`",
        "`skep backup target change-key`",
        "`skep secret set spare FILE`",
    ] {
        assert!(of_admin.contains(command) && !of_operator.contains(command), "{command}");
    }
}

#[test]
fn the_use_of_a_token_is_noted_once_an_hour() {
    let mut swarm = team();
    let is_due =
        |swarm: &Swarm, text, minutes: i64| unnoted_use(swarm.view(), text, Timestamp::from_secs(minutes * 60));
    assert_eq!(is_due(&swarm, "skep_ci_secret", 2).as_deref(), Some("ci"));
    assert_eq!(is_due(&swarm, "skep_ci_guess", 2), None);
    assert!(swarm.ask(ADMIN, &Intent::NoteTokenUse { name: "ci".into() }).unwrap().audit.is_empty());
    assert_eq!([59, 62].map(|minutes| is_due(&swarm, "skep_ci_secret", minutes).is_some()), [false, true]);
}

#[test]
fn a_token_never_has_more_than_its_account_has_now() {
    let mut swarm = team();
    let text = refusal(swarm.ask(ADMIN, &new_token("more", ADMIN, "account bob")));
    assert!(text.contains("use --role operator:shop"), "{text}");
    let role_of = |swarm: &Swarm, name: &str| {
        find(swarm.view(), &format!("skep_{name}_secret"), Timestamp::ZERO).map(|(_, token)| token.role.to_string())
    };
    let told = swarm.ask(ADMIN, &new_role("ada", SHOP)).unwrap().reply.warnings.join("\n");
    assert!(told.contains("The token ada of ada now has the role operator:shop."), "{told}");
    assert!(told.contains("still reach what ada had: ci (admin)."), "{told}");
    swarm.ask(ADMIN, &new_role("bob", "operator:blog")).unwrap();
    assert_eq!([role_of(&swarm, "ada").as_deref(), role_of(&swarm, "bob").as_deref()], [Some(SHOP), None]);
    remove(&mut swarm, "ada", Some("root"));
    assert_eq!(role_of(&swarm, "ada").as_deref(), Some(SHOP));
}

#[test]
fn a_removal_lists_the_tokens_of_others_that_reach_the_leavers_stacks() {
    let mut swarm = team();
    for (name, role) in [("for-bob", SHOP), ("blog", "operator:blog"), ("graphs", "read-only")] {
        swarm.ask(ADMIN, &new_token(name, role, "root")).unwrap();
    }
    let told = remove(&mut swarm, "bob", None);
    assert!(told.contains("what bob had: ada (admin), ci (admin), for-bob (operator:shop)."), "{told}");
}

#[test]
fn only_the_socket_can_lock_the_admins_out_of_the_dashboard() {
    let session = crate::CallerSession { id: "1".into(), user: "ada".into(), has_account: true, ends: Timestamp::ZERO };
    let signed_in = Caller { session: Some(session), ..Caller::OWNER };
    let setting = |key: &str, value: &str| Intent::UpdateSettings([(key.into(), Some(value.into()))].into());
    let is_admitted = |swarm: &Swarm, caller: &Caller, intent: &Intent| {
        crate::admit(swarm.view(), caller, intent, &Facts::default()).is_ok()
    };
    let mut swarm = team();
    let steps_down = [new_role("ada", "read-only"), Intent::RemoveAccount { name: "ada".into(), heir: None }];
    for intent in steps_down.iter().chain(&[setting("dashboard.port", "7946"), setting("dashboard.session", "1s")]) {
        assert!(!is_admitted(&swarm, &signed_in, intent) && is_admitted(&swarm, &Caller::OWNER, intent));
    }
    swarm.ask(ADMIN, &new_role("bob", ADMIN)).unwrap();
    for intent in steps_down.iter().chain(&[setting("dashboard.port", "8443"), setting("dashboard.session", "1h")]) {
        assert!(is_admitted(&swarm, &signed_in, intent));
    }
}
