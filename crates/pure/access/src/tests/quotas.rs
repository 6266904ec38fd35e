//! Tests that a stack's quota, such as a maximum number of tasks, is enforced for operators (users who are limited to
//! some stacks).

use skep_model::admin::quota::Quota;
use skep_model::services::service::Mode;
use skep_store::Refused;

use super::automation::label;
use super::stacks::{deploying, rolling_back, shop, spec_in};
use super::*;

fn limiting(replicas: u64) -> Intent {
    Intent::SetQuota { stack: "shop".into(), quota: Quota { replicas: Some(replicas), ..Quota::default() } }
}

fn limited_to(replicas: u64) -> Swarm {
    let mut swarm = Swarm::new();
    swarm.ask(ADMIN, &limiting(replicas)).unwrap();
    swarm
}

fn sized(name: &str, replicas: u64) -> ServiceSpec {
    web("shop", |spec| (spec.name, spec.mode) = (name.into(), Mode::Replicated { replicas }))
}

/// The file has two more tasks.
fn file_with_webs(replicas: u64) -> Intent {
    deploying(shop(|requested| spec_in(requested, "shop_web").mode = Mode::Replicated { replicas }))
}

#[test]
fn a_quota_binds_operators_and_a_stack_above_it_may_stay_or_shrink() {
    let mut swarm = limited_to(4);
    forbidden(swarm.ask(SHOP, &limiting(100)));
    swarm.deploy(SHOP, sized("shop_web", 3)).unwrap();
    assert!(forbidden(swarm.deploy(SHOP, sized("shop_api", 2))).contains("could use 5 replicas"));
    swarm.deploy(ADMIN, sized("shop_web", 9)).unwrap();
    swarm.deploy(SHOP, sized("shop_web", 9)).unwrap();
    swarm.deploy(SHOP, sized("shop_web", 8)).unwrap();
    forbidden(swarm.roll_back(SHOP, "shop_web"));
}

#[test]
fn a_quota_counts_the_most_that_automation_may_start() {
    let mut swarm = limited_to(4);
    let cases = [
        (("skep.scale.cpu", "1"), "skep.scale", "1..4", "1..5"),
        (("skep.cron", "@daily"), "skep.cron.tasks", "4", "5"),
    ];
    for (other, key, within, beyond) in cases {
        swarm.deploy(SHOP, web("shop", |spec| label(spec, &[other, (key, within)]))).unwrap();
        forbidden(swarm.deploy(SHOP, web("shop", |spec| label(spec, &[other, (key, beyond)]))));
    }
}

#[test]
fn a_quota_of_memory_needs_a_limit_in_each_service() {
    let mut swarm = Swarm::new();
    let quota = Quota { memory_bytes: Some(2 << 30), ..Quota::default() };
    swarm.ask(ADMIN, &Intent::SetQuota { stack: "shop".into(), quota }).unwrap();
    let mut spec = sized("shop_web", 2);
    assert!(forbidden(swarm.deploy(SHOP, spec.clone())).contains("needs such a limit"));
    spec.task.resources.get_or_insert_default().limits.get_or_insert_default().memory_bytes = 1 << 30;
    swarm.deploy(SHOP, spec).unwrap();
    assert_eq!(crate::quota_rows(swarm.view())[0].used.memory_bytes, Some(2 << 30));
    forbidden(swarm.update(SHOP, "shop_web", |spec| spec.mode = Mode::Replicated { replicas: 3 }));
}

#[test]
fn of_two_concurrent_writes_that_fit_alone_one_is_checked_again() {
    let mut swarm = limited_to(4);
    let late = swarm.deployment(sized("shop_api", 3));
    let admitted = swarm.admit(&caller(SHOP), &late).unwrap();
    // The next service gets another id.
    swarm.index += 1;
    swarm.deploy(SHOP, sized("shop_web", 3)).unwrap();
    assert!(matches!(swarm.apply(&admitted.batch), Err(Denied::Store(Refused::OutOfSequence))));
    forbidden(swarm.ask(SHOP, &late));
}

#[test]
fn deploys_and_rollbacks_of_a_stack_keep_its_quota() {
    let mut swarm = limited_to(5);
    forbidden(swarm.ask(SHOP, &file_with_webs(4)));
    swarm.roll_out(SHOP, &file_with_webs(3));
    swarm.roll_out(SHOP, &file_with_webs(1));
    swarm.ask(ADMIN, &limiting(4)).unwrap();
    forbidden(swarm.ask(SHOP, &rolling_back("shop", None)));
}
