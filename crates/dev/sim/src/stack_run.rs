//! A simulation run in which users deploy, roll back and edit one stack while hosts fail. Afterwards one more deploy
//! must succeed.

use std::time::Duration;

use skep_model::deploys::stack::{Outcome as Ending, Stack};
use skep_model::nodes::node::Availability;

use crate::HostId;
use crate::dice::Dice;
use crate::log::Crash;
use crate::run::{Options, Outcome, settle};
use crate::trace::Detail;
use crate::world::client::UserRequest;
use crate::world::faults::{Fault, any_fault};
use crate::world::invariants::STACK;
use crate::world::stack_requests::{Release, StackAction};
use crate::world::{Setup, World};

/// Runs one seed to its end.
pub fn run_stacks(options: Options) -> Outcome {
    let mut dice = Dice::new(options.seed ^ 0x57ac);
    let managers = *dice.pick(&[1, 3, 3, 3]).unwrap_or(&3);
    let trace = options.trace.then_some(Detail::Step);
    let setup =
        Setup { seed: options.seed, managers, agents: 1 + dice.below(2), trace, log: options.log, has_chores: false };
    let mut world = World::new(&setup);
    world.run_for(Duration::from_secs(2));
    let mut release = Release::default();
    if dice.percent(70) {
        deploy_undisturbed(&mut world, &release);
    }
    storm(&mut world, &mut release, &mut dice);
    world.make_calm();
    settle(&mut world);
    for host in world.all_hosts() {
        world.ask_leader(UserRequest::Availability { host, availability: Availability::Active });
    }
    settle(&mut world);
    deploy_undisturbed(&mut world, &release.changed(false, &mut dice));
    Outcome::of(options.seed, world)
}

/// Deploys a good release in a calm world, and checks that it runs.
fn deploy_undisturbed(world: &mut World, release: &Release) {
    world.ask_leader(UserRequest::Stack(StackAction::Deploy {
        release: Box::new(release.clone()),
        is_undisturbed: true,
    }));
    settle(world);
    let view = world.log.view(world.leading_host().unwrap_or(HostId(0)));
    let ending = view
        .get::<Stack>(STACK)
        .and_then(|stack| stack.status.ended.get(&stack.spec.wanted))
        .map(|ended| &ended.outcome);
    let images = [
        ("shop_db", &release.db),
        ("shop_migrate", &release.migrate),
        ("shop_api", &release.api),
        (release.web_name, &release.web),
    ];
    let runs = images
        .iter()
        .all(|(name, image)| view.find_service(name).is_ok_and(|live| live.spec.task.container.image == **image));
    let has_password =
        view.find_secret("shop_password").is_ok_and(|secret| secret.data.0 == release.password.as_bytes());
    let is_good = ending == Some(&Ending::Deployed) && runs && has_password;
    if !is_good && world.violation.is_none() {
        world.violated(format!("a good release does not run in a calm world: the stack's last revision is {ending:?}"));
    }
}

fn storm(world: &mut World, release: &mut Release, dice: &mut Dice) {
    world.calm = false;
    let end = world.now + dice.millis(10_000, 30_000);
    let request_gap = dice.millis(500, 6_000);
    let fault_gap = dice.millis(1_000, 8_000);
    let mut next_request = world.now;
    let mut next_fault = world.now + dice.between(Duration::ZERO, fault_gap);
    while world.now < end && world.violation.is_none() {
        world.run_until(next_request.min(next_fault).min(end));
        if world.now >= next_request {
            let host = dice.pick(&world.all_managers()).copied().unwrap_or(HostId(0));
            world.requested(host, UserRequest::Stack(StackAction::any(release, dice)));
            if dice.percent(15) {
                let availability = if dice.percent(60) { Availability::Drain } else { Availability::Active };
                world.requested(
                    host,
                    UserRequest::Availability { host: HostId(dice.below(world.hosts.len())), availability },
                );
            }
            next_request = world.now + dice.between(Duration::ZERO, request_gap * 2);
        }
        if world.now >= next_fault {
            let fault = match world.leading_host().filter(|_| dice.percent(40)) {
                Some(host) => Fault::Crash { host, how: Crash::Process, back_after: dice.millis(0, 3_000) },
                None if dice.percent(25) => Fault::Heal,
                None => any_fault(world.hosts.len(), &world.all_managers(), dice),
            };
            world.fault(fault);
            next_fault = world.now + dice.between(Duration::ZERO, fault_gap * 2);
        }
    }
}
