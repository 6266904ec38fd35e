//! A simulation run with every kind of automation switched on, while load, images and labels change and hosts fail.
//! Afterwards the swarm must come to rest, with the replica counts that the load asks for.

#[cfg(test)]
mod tests;

use std::time::Duration;

use skep_model::deploys::automation::scale::Scale;
use skep_model::deploys::automation::{AutomationRecord, cron};
use skep_model::deploys::validate::UPDATE_DEADLINE_LABEL;
use skep_model::nodes::node::Availability;
use skep_model::routing::proxy::HTTP_LABEL;
use skep_model::services::service::{Mode, ServiceSpec};
use skep_model::services::task::Resources;
use skep_store::View;

use crate::HostId;
use crate::dice::Dice;
use crate::log::Crash;
use crate::run::{Options, Outcome, settle};
use crate::trace::Detail;
use crate::world::client::{self, UserRequest, update_config};
use crate::world::faults::{Fault, any_fault};
use crate::world::{Setup, World};

const SECOND: Duration = Duration::from_secs(1);
/// A swarm is at rest after this time without a decision. It is longer than every time in the services' labels.
const REST: Duration = Duration::from_secs(15);
/// Limit of such periods until the rest.
const MAX_RESTLESS: usize = 8;
const FOLLOWED_TAG: &str = "app:1";
/// The load after the storm, and the number of tasks for it.
const LAST_DEMAND: (f64, u64) = (15.0, 2);
const SCALED: [&str; 2] = ["web", "api"];

type LabelList = &'static [(&'static str, &'static str)];

/// Name, replicas, reserved cores and labels. Users remove the first label, and set it again.
#[rustfmt::skip]
const SERVICES: [(&str, u64, i64, LabelList); 7] = [
    ("report", 1, 0, &[("skep.cron.overlap", "replace"), ("skep.cron", "@every 3s"), ("skep.cron.timeout", "4s")]),
    ("sweep", 1, 0, &[("skep.cron.overlap", "wait"), ("skep.cron", "@every 5s")]),
    ("web", 2, 0, &[
        ("skep.canary", "25%,5s"), ("skep.scale", "0..4"), ("skep.scale.requests", "10"), ("skep.scale.cooldown", "4s"),
        ("skep.rebalance", "2s"),
    ]),
    ("api", 2, 0, &[
        ("skep.scale", "1..3"), ("skep.scale.cpu", "0.5"), ("skep.scale.warm-up", "1s"), ("skep.scale.cooldown", "4s"),
        ("skep.image.update", "@every 3s"), ("skep.canary", "25%,5s"),
    ]),
    ("db", 1, 3, &[("skep.rebalance", "2s"), ("skep.priority", "10")]),
    ("cache", 1, 1, &[("skep.place.with", "db"), ("skep.place.apart", "batch")]),
    ("batch", 3, 2, &[("skep.rebalance", "1s"), ("skep.priority", "-1")]),
];

/// Runs one seed to its end.
pub fn run_automation(options: Options) -> Outcome {
    let mut dice = Dice::new(options.seed ^ 0xa070);
    let managers = *dice.pick(&[1, 3, 3, 3]).unwrap_or(&3);
    let mut world = begin(options, managers, 3 + dice.below(2) - managers);
    for (name, replicas, cores, labels) in SERVICES {
        let mut spec = reserving(cores, service(name, "ok:1", replicas, labels));
        spec.update = Some(update_config(&mut dice));
        spec.labels.insert(UPDATE_DEADLINE_LABEL.into(), "8s".into());
        match name {
            "report" => spec.task.restart.get_or_insert_default().max_attempts = 2,
            "sweep" => spec.mode = Mode::Global,
            "api" => spec.task.container.image = world.automation.push(FOLLOWED_TAG, false),
            _ => {}
        }
        if spec.labels.contains_key(cron::LABEL) {
            spec.task.container.image = "job:1".into();
        }
        world.create(spec);
    }
    world.run_for(SECOND);
    storm(&mut world, &mut dice);
    calm_down(&mut world);
    come_to_rest(&mut world);
    check_ending(&mut world);
    Outcome::of(options.seed, world)
}

fn begin(options: Options, managers: usize, agents: usize) -> World {
    let trace = options.trace.then_some(Detail::Step);
    let mut world =
        World::new(&Setup { seed: options.seed, managers, agents, trace, log: options.log, has_chores: false });
    world.switch_automation_on();
    world.run_for(2 * SECOND);
    world
}

fn service(name: &str, image: &str, replicas: u64, labels: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = ServiceSpec { mode: Mode::Replicated { replicas }, ..client::spec(name, image) };
    spec.labels.extend(labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    spec.labels.extend(SCALED.contains(&name).then(|| (HTTP_LABEL.to_owned(), format!("{name}.test"))));
    spec
}

fn reserving(cores: i64, mut spec: ServiceSpec) -> ServiceSpec {
    let reserved = Resources { nano_cpus: cores * 1_000_000_000, ..Resources::default() };
    spec.task.resources.get_or_insert_default().reservations = (cores > 0).then_some(reserved);
    spec
}

impl World {
    fn create(&mut self, spec: ServiceSpec) {
        self.ask_leader(UserRequest::Create { name: spec.name.clone(), spec: Box::new(spec) });
    }

    fn newest_view(&self) -> View {
        let views = self.all_managers().into_iter().map(|host| self.log.view(host));
        views.max_by_key(View::index).unwrap_or_else(|| self.log.view(HostId(0)))
    }
}

fn storm(world: &mut World, dice: &mut Dice) {
    world.calm = false;
    let end = world.now + dice.millis(15_000, 35_000);
    let (request_gap, fault_gap) = (dice.millis(300, 1_500), dice.millis(1_500, 8_000));
    let mut next_request = world.now;
    let mut next_fault = world.now + dice.between(Duration::ZERO, fault_gap);
    while world.now < end && world.violation.is_none() {
        world.run_until(next_request.min(next_fault).min(end));
        if world.now >= next_request {
            change_anything(world, dice);
            next_request = world.now + dice.between(Duration::ZERO, request_gap * 2);
        }
        if world.now >= next_fault {
            let fault = match (world.leading_host(), dice.below(10)) {
                (Some(host), 0..2) => Fault::Crash { host, how: Crash::Process, back_after: dice.millis(0, 3_000) },
                (Some(host), 2) => Fault::Clock { host, skew_ms: dice.below(10_000) as i64 - 5_000, drift_ppm: 0 },
                (_, 3..5) => Fault::Heal,
                _ => any_fault(world.hosts.len(), &world.all_managers(), dice),
            };
            world.fault(fault);
            next_fault = world.now + dice.between(Duration::ZERO, fault_gap * 2);
        }
    }
}

fn change_anything(world: &mut World, dice: &mut Dice) {
    let (name, _, _, labels) = SERVICES[dice.below(SERVICES.len())];
    let is_scheduled = labels.iter().any(|(key, _)| *key == cron::LABEL);
    let (name, scaled) = (name.to_owned(), SCALED[dice.below(SCALED.len())]);
    let requested = match dice.below(20) {
        0..4 => return world.set_demand(scaled, [0.0, 5.0, 25.0, 300.0][dice.below(4)]),
        4..6 => return drop(world.automation.push(FOLLOWED_TAG, dice.percent(40))),
        6 => UserRequest::Promote { name: scaled.to_owned() },
        7 => UserRequest::Image { name: "web".into(), image: format!("faulty:{}", dice.below(1000)) },
        8 => {
            let availability = if dice.percent(50) { Availability::Drain } else { Availability::Active };
            UserRequest::Availability { host: HostId(dice.below(world.hosts.len())), availability }
        }
        9..12 => UserRequest::Label { name, label: labels[0].0, value: dice.percent(50).then_some(labels[0].1) },
        12..15 => UserRequest::Scale { name, replicas: dice.below(5) as u64 },
        15 => UserRequest::Rollback { name },
        _ if is_scheduled => UserRequest::RunNow { name },
        _ => UserRequest::Image { name, image: client::image(dice) },
    };
    let host = dice.pick(&world.all_managers()).copied().unwrap_or(HostId(0));
    world.requested(host, requested);
}

/// Ends the faults and the drains, and makes the load steady.
fn calm_down(world: &mut World) {
    world.make_calm();
    SCALED.iter().for_each(|name| world.set_demand(name, LAST_DEMAND.0));
    world.run_for(6 * SECOND);
    for host in world.all_hosts() {
        world.ask_leader(UserRequest::Availability { host, availability: Availability::Active });
    }
}

/// Switches the schedules off, and waits for the last decision.
fn come_to_rest(world: &mut World) {
    let progress = |view: View| {
        let decisions = Vec::from_iter(view.all::<AutomationRecord>().map(|record| record.spec.totals.clone()));
        (decisions, Vec::from_iter(view.tasks().map(|task| (task.id.clone(), task.desired_state))))
    };
    for _ in 0..MAX_RESTLESS {
        for service in world.newest_view().services() {
            if service.spec.labels.get(cron::LABEL).is_some_and(|schedule| schedule != "off") {
                world.ask_leader(UserRequest::Label {
                    name: service.spec.name.clone(),
                    label: cron::LABEL,
                    value: Some("off"),
                });
            }
        }
        let before = progress(world.newest_view());
        world.run_for(REST);
        if progress(world.newest_view()) == before {
            return settle(world);
        }
    }
    world.violated("automation does not come to rest".to_owned());
}

fn check_ending(world: &mut World) {
    let view = world.newest_view();
    for service in view.services() {
        let Some(record) = view.automation(&service.id) else { continue };
        let is_scaled = view.policy::<Scale>(&service.spec).is_some();
        let faults = [
            (is_scaled && view.scaled_count(service) != Some(LAST_DEMAND.1), "a count that does not fit its load"),
            (record.timetable.iter().any(|runs| runs.is_requested || runs.running().is_some()), "an unfinished run"),
            (record.moves.iter().any(|moves| moves.current.is_some()), "an unfinished move"),
            (view.holding_trial(service).is_some(), "an unfinished canary"),
            (view.is_installing_image(service), "an unfinished image update"),
        ];
        if let Some((_, fault)) = faults.iter().find(|(is_found, _)| *is_found && world.violation.is_none()) {
            world.violated(format!("{} is at rest with {fault}", service.spec.name));
        }
    }
}
