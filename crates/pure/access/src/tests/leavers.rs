//! Tests of removing a user's account: the user's API tokens become invalid, and the reply lists the secrets and keys
//! that the user could read and that should now be changed.

use skep_model::admin::access::{Role, Token};

use super::stacks::{deploying, shop};
use super::*;
use crate::token::{digest, unnoted_use};

/// `ada` is an admin and `bob` an operator. Each has made a token of their own name, and root has made `ci`.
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
    for (name, maker) in [("ada", "account ada"), ("bob", "account bob"), ("ci", "root")] {
        let digest = digest(&format!("skep_{name}_secret"));
        let token =
            Intent::CreateToken { name: name.into(), role: Role::Admin, digest, life: None, made_by: maker.into() };
        swarm.ask(ADMIN, &token).unwrap();
    }
    swarm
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
