//! Generates random requests and faults for services' volumes. The requests create services with volumes, and move the
//! volumes to other nodes.
//!
//! Each fault is aimed at one moment of a move, because a fault at a random time would seldom hit a moment that lasts a
//! few milliseconds.

use std::time::Duration;

use skep_model::data::volume::Volume;
use skep_model::nodes::node::Availability;
use skep_model::services::service::{Mode, ServiceSpec, UpdateOrder};
use skep_model::services::task::Placement;
use skep_store::View;

use crate::HostId;
use crate::dice::Dice;
use crate::log::Crash;
use crate::trace::Detail;
use crate::world::client::{UserRequest, image, spec, update_config};
use crate::world::faults::Fault;
use crate::world::storage::{Kind, SHARES_LABEL, SLOT_TEMPLATE};
use crate::world::volume_requests::VolumeAction;
use crate::world::volumes::Stage;
use crate::world::{Event, World};

const ZONES: [&str; 2] = ["a", "b"];

/// A fault that waits for a moment of a move, a backup, a restore or a standby.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ambush {
    pub(crate) stage: Stage,
    pub(crate) victim: Victim,
    pub(crate) blow: Blow,
    /// Time after which a host that was killed starts again.
    pub(crate) back_after: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Victim {
    Source,
    Target,
    Leader,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Blow {
    Crash(Crash),
    Isolate,
}

fn constraints(hosts: usize, dice: &mut Dice) -> Vec<String> {
    let (host, zone) = (HostId(dice.below(hosts)), ZONES[dice.below(ZONES.len())]);
    match dice.below(10) {
        0..3 => vec![format!("node.hostname=={host}")],
        3..5 => vec![format!("node.hostname!={host}")],
        5 => vec![format!("node.labels.zone=={zone}")],
        6..8 => vec![format!("node.labels.zone!={zone}")],
        _ => Vec::new(),
    }
}

/// Returns one of a few services, so that the same names return after a removal. `db`, `backup` and `logs` are joined
/// by the volumes that they share.
fn any_service(hosts: usize, dice: &mut Dice) -> ServiceSpec {
    let per_slot = format!("kv-{SLOT_TEMPLATE}");
    let (name, replicas, volumes) = match dice.below(10) {
        0..2 => ("solo", 1, vec!["solo"]),
        2..4 => ("kv", 3, vec![per_slot.as_str()]),
        4..7 => ("db", 1, vec!["data", "wal"]),
        7..9 => ("backup", 1, vec!["data"]),
        _ => ("logs", 1, vec!["wal", "solo"]),
    };
    let image = if dice.percent(60) { "ok:1".to_owned() } else { image(dice) };
    let mut spec = spec(name, &image);
    spec.mode = Mode::Replicated { replicas };
    spec.labels.insert(SHARES_LABEL.to_owned(), String::new());
    spec.task.container.mounts = volumes.into_iter().map(|volume| Kind::Local.mount(volume)).collect();
    spec.task.container.stop_grace_period = Some(dice.millis(100, 3_000));
    (spec.update, spec.rollback) = (Some(update_config(dice)), Some(update_config(dice)));
    if dice.percent(60) {
        spec.update.iter_mut().for_each(|update| update.order = UpdateOrder::StopFirst);
    }
    if dice.percent(20) {
        spec.task.placement = Some(Placement { constraints: constraints(hosts, dice), ..Placement::default() });
    }
    spec
}

pub(crate) fn any_ambush(stages: &[(Stage, &str)], dice: &mut Dice) -> Ambush {
    let (stage, _) = stages[dice.below(stages.len())];
    let victim = [Victim::Source, Victim::Target, Victim::Leader][dice.below(3)];
    let blow = [Blow::Crash(Crash::Process), Blow::Crash(Crash::Power), Blow::Isolate][dice.below(3)];
    let back_after = if dice.percent(50) { dice.millis(0, 100) } else { dice.millis(0, 4_000) };
    Ambush { stage, victim, blow, back_after }
}

impl World {
    /// Returns a random request that concerns volumes.
    pub(crate) fn any_volume_request(&mut self, view: &View) -> UserRequest {
        let (hosts, dice) = (self.hosts.len(), &mut self.volumes.dice);
        let users = view.services().map(|service| &service.spec).filter(|spec| !spec.task.container.mounts.is_empty());
        let services: Vec<String> = users.map(|spec| spec.name.clone()).collect();
        let volumes: Vec<String> = view.all::<Volume>().map(|volume| volume.name.to_owned()).collect();
        let (service, volume) = (dice.pick(&services).cloned(), dice.pick(&volumes).cloned());
        let host = HostId(dice.below(hosts));
        if !view.is_converted() && service.is_some() && dice.percent(20) {
            return UserRequest::Convert;
        }
        match (dice.below(100), service, volume) {
            (0..14, Some(_), _) => UserRequest::Availability { host, availability: Availability::Drain },
            (14..30, Some(_), _) => UserRequest::Availability { host, availability: Availability::Active },
            (30..42, Some(name), _) => UserRequest::Constrain { name, constraints: constraints(hosts, dice) },
            (42..46, Some(name), _) => UserRequest::Rollback { name },
            (46..50, Some(name), _) => UserRequest::Remove { name },
            (50..56, Some(_), _) => UserRequest::Zone { host, zone: ZONES[dice.below(ZONES.len())] },
            (56..70, _, Some(name)) => UserRequest::Volume { name, action: VolumeAction::Move(host) },
            (70..77, _, Some(name)) => UserRequest::Volume { name, action: VolumeAction::Promote(host) },
            (77..79, _, Some(name)) => UserRequest::Volume { name, action: VolumeAction::Forget },
            (79..81, Some(_), _) => UserRequest::Leave { host },
            _ => {
                let spec = Box::new(any_service(hosts, dice));
                UserRequest::Create { name: spec.name.clone(), spec }
            }
        }
    }

    /// Lays an ambush, or harms a host's volumes.
    pub(crate) fn any_volume_fault(&mut self) {
        let dice = &mut self.volumes.dice;
        let host = HostId(dice.below(self.hosts.len()));
        match dice.below(100) {
            0..8 => self.fault(Fault::NoRoom { host }),
            8..14 => self.hide_volumes(host),
            14..22 => self.remove_any_volume(host),
            22..45 => self.all_hosts().into_iter().for_each(|host| self.mend_volumes(host)),
            // Certificates would all expire at once.
            45..50 if !self.chores.is_on => self.fault(Fault::NextDay),
            _ => self.ambush = Some(any_ambush(&Stage::OF_MOVES, dice)),
        }
    }

    /// Writes a moment of a move into the story, and springs the ambush that waits for it.
    pub(crate) fn move_reaches(&mut self, stage: Stage, name: &str, source: HostId, target: HostId) {
        let (detail, text) = match stage {
            Stage::Copying => (Detail::Step, format!("{source} sends {name} to {target}")),
            Stage::CaughtUp => (Detail::Story, format!("{target} has caught up with {name}")),
            Stage::Stopping => (Detail::Story, format!("the tasks of {name} are stopped for its move")),
            Stage::LastRound => (Detail::Story, format!("{source} sends the rest of {name} to {target}")),
            Stage::Installed => (Detail::Story, format!("{target} has all of {name}")),
            Stage::Switched => (Detail::Story, format!("{name} has moved to {target}")),
            _ => (Detail::Step, format!("{name}: {stage:?}")),
        };
        self.tell(detail, text);
        self.spring_ambush(stage, source, target);
    }

    pub(crate) fn spring_ambush(&mut self, stage: Stage, source: HostId, target: HostId) {
        let Some(Ambush { victim, blow, back_after, .. }) = self.ambush.take_if(|ambush| ambush.stage == stage) else {
            return;
        };
        let host = match victim {
            Victim::Source => source,
            Victim::Target => target,
            Victim::Leader => self.leading_host().unwrap_or(source),
        };
        let fault = match blow {
            Blow::Crash(how) => Fault::Crash { host, how, back_after },
            Blow::Isolate => Fault::Isolate { host },
        };
        self.after(Duration::ZERO, Event::Fault(fault));
    }
}
