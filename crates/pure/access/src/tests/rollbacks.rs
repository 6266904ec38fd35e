//! Tests of rollbacks to a spec with a privilege that an admin has since taken away.

use std::time::Duration;

use skep_model::services::service::{FailureAction, UpdateConfig};
use skep_store::Refused;

use super::*;
use crate::guard_rollbacks;

fn choose_rollback(spec: &mut ServiceSpec) {
    spec.update = Some(UpdateConfig { failure_action: FailureAction::Rollback, ..UpdateConfig::default() });
}

fn swarm_with_bind_mount(format: Format) -> Swarm {
    let mut swarm = Swarm::of_format(format);
    swarm.deploy(ADMIN, web("shop", |spec| _ = add_mount(spec, "/etc"))).unwrap();
    swarm
}

fn take_mount_away(swarm: &mut Swarm) {
    swarm.update(ADMIN, "shop_web", |spec| spec.task.container.mounts.clear()).unwrap();
}

fn add_operator(swarm: &mut Swarm, role: &str) {
    let name = role.replace(':', "-");
    let token = Intent::CreateToken {
        name,
        role: role.parse().unwrap(),
        digest: String::new(),
        life: None,
        made_by: String::new(),
    };
    swarm.ask(ADMIN, &token).unwrap();
}

#[test]
fn an_operator_gets_no_privilege_back_by_asking_or_by_a_failure() {
    let mut swarm = swarm_with_bind_mount(Format::NEWEST);
    swarm.update(SHOP, "shop_web", choose_rollback).unwrap();
    take_mount_away(&mut swarm);
    assert!(forbidden(swarm.roll_back(SHOP, "shop_web")).contains("the mount /etc:/data"));
    assert!(forbidden(swarm.fail_update("shop_web")).contains("the mount /etc:/data"));
    swarm.roll_back(ADMIN, "shop_web").unwrap();
}

#[test]
fn an_operators_failed_update_is_rolled_back_with_the_privileges_that_it_kept() {
    let mut swarm = swarm_with_bind_mount(Format::NEWEST);
    swarm.update(SHOP, "shop_web", choose_rollback).unwrap();
    swarm.update(SHOP, "shop_web", |spec| spec.task.container.image = "broken".into()).unwrap();
    assert_eq!(swarm.fail_update("shop_web").unwrap().audit[0].action, "service.rollback");
    assert_eq!(swarm.service("shop_web").spec.task.container.image, "registry.test/web:1");
}

#[test]
fn an_admins_choice_holds_until_an_operator_changes_the_settings_of_updates() {
    let mut swarm = swarm_with_bind_mount(Format::NEWEST);
    add_operator(&mut swarm, SHOP);
    swarm.update(ADMIN, "shop_web", choose_rollback).unwrap();
    swarm.update(SHOP, "shop_web", |spec| spec.task.force_update += 1).unwrap();
    take_mount_away(&mut swarm);
    swarm.fail_update("shop_web").unwrap();
    let month = Some(Duration::from_secs(720 * 3600));
    swarm.update(SHOP, "shop_web", |spec| spec.update.as_mut().unwrap().monitor = month).unwrap();
    take_mount_away(&mut swarm);
    forbidden(swarm.fail_update("shop_web"));
}

#[test]
fn during_an_upgrade_only_a_stack_with_operators_is_held_back() {
    let mut swarm = swarm_with_bind_mount(Format::FIRST);
    swarm.update(ADMIN, "shop_web", choose_rollback).unwrap();
    assert_eq!(swarm.service("shop_web").spec.rollback_chosen_by, None);
    add_operator(&mut swarm, "operator:bank");
    take_mount_away(&mut swarm);
    swarm.fail_update("shop_web").unwrap();
    take_mount_away(&mut swarm);
    let roles = [("oidc.roles".to_owned(), Some("team=operator:shop".to_owned()))];
    swarm.ask(ADMIN, &Intent::UpdateSettings(roles.into())).unwrap();
    forbidden(swarm.fail_update("shop_web"));
}

#[test]
fn a_leaders_rollback_does_not_undo_an_update_that_overtook_it() {
    let mut swarm = swarm_with_bind_mount(Format::NEWEST);
    swarm.update(SHOP, "shop_web", choose_rollback).unwrap();
    let changes = swarm.admit(&Caller::OWNER, &swarm.failure("shop_web")).unwrap().batch.changes;
    let mut decided = Batch::new(Timestamp::ZERO, changes);
    let mut guarded = decided.clone();
    guard_rollbacks(swarm.view(), &mut guarded).unwrap();
    take_mount_away(&mut swarm);
    assert!(matches!(swarm.apply(&guarded), Err(Denied::Store(Refused::OutOfSequence))));
    forbidden(guard_rollbacks(swarm.view(), &mut decided));
}
