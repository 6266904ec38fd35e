//! Panic isolation for the leader: a bug that one object triggers must not stop the decisions about all other objects.
//!
//! A decision names each [`Part`] that it works on, such as one service. If the decision panics, the leader repeats it
//! from the start without that part, so no half-finished plan is written. Each part that panics costs one more
//! decision. Without a panic there is no extra work.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;

use skep_model::ServiceId;
use skep_store::{Refused, View};

use crate::ctx::{Decision, Fault};
use crate::timers::Subject;

/// Most parts that one decision is repeated without. With more, the bug is not that of single objects.
const MAX_SKIPPED: usize = 32;

/// A piece of a decision that can be left out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// A step of [`tick()`](crate::tick()), by the name that people read.
    Step(&'static str),
    /// The steps about volumes. Without them nothing is decided about a service that mounts anything.
    Volumes,
    /// One volume or one group. Without it nothing is decided about its users.
    SomeVolumes {
        names: Arc<BTreeSet<String>>,
        users: BTreeSet<ServiceId>,
    },
    Replication,
    Backups,
    Service(ServiceId),
    Stack(String),
}

/// The parts that a decision leaves out, the one that it works on, and its faults so far.
#[derive(Default)]
pub(crate) struct Isolation {
    skipped: BTreeSet<Part>,
    current: RefCell<Option<Part>>,
    faults: RefCell<BTreeSet<Fault>>,
    /// Once this is true, all further parts are left out.
    is_abandoned: Option<Box<dyn Fn() -> bool>>,
}

impl Isolation {
    /// For the decisions of a rehearsal, which nobody may wait for any more. A single one can take minutes. No host
    /// makes block copies there, so none are ordered.
    pub(crate) fn until(is_abandoned: impl Fn() -> bool + 'static) -> Rc<Self> {
        Rc::new(Self {
            skipped: [Part::Replication].into(),
            is_abandoned: Some(Box::new(is_abandoned)),
            ..Self::default()
        })
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.is_abandoned.as_ref().is_some_and(|is_abandoned| is_abandoned())
    }

    /// Runs `decide` until it passes without a panic.
    pub(crate) fn decide(view: &View, mut decide: impl FnMut(&Rc<Self>) -> Decision) -> Decision {
        let (mut skipped, mut faults) = (BTreeSet::new(), BTreeSet::new());
        loop {
            let isolation = Rc::new(Self { skipped: skipped.clone(), faults: faults.into(), ..Self::default() });
            // A failed attempt leaves nothing behind: its plan is dropped, and the view does not change.
            if let Ok(decision) = catch_unwind(AssertUnwindSafe(|| decide(&isolation))) {
                return decision;
            }
            faults = isolation.take_faults();
            faults.insert(Fault::Panic { subject: isolation.subject(view) });
            if !isolation.current.take().is_some_and(|part| skipped.insert(part)) || skipped.len() > MAX_SKIPPED {
                return Decision { faults, ..Decision::default() };
            }
        }
    }

    /// Does the work of a part, unless that is left out.
    pub(crate) fn run(&self, view: &View, part: Part, work: impl FnOnce()) {
        if !self.skips(view, &part) {
            self.enter(part, work);
        }
    }

    pub(crate) fn enter(&self, part: Part, work: impl FnOnce()) {
        let outer = self.current.replace(Some(part));
        work();
        self.current.replace(outer);
    }

    pub(crate) fn skips(&self, view: &View, part: &Part) -> bool {
        let has_mounts = |id| view.service(id).is_none_or(|service| service.spec.task.mounts().next().is_some());
        let is_covered_by = |skipped: &Part| match (skipped, part) {
            (Part::Volumes, Part::Service(id)) => has_mounts(id),
            (Part::SomeVolumes { users, .. }, Part::Service(id)) => users.contains(id),
            (Part::SomeVolumes { names, .. }, Part::SomeVolumes { names: own, .. }) => !names.is_disjoint(own),
            _ => skipped == part,
        };
        self.is_abandoned() || self.skipped.iter().any(is_covered_by)
    }

    pub(crate) fn note_refusal(&self, view: &View, refused: &Refused) {
        self.faults.borrow_mut().insert(Fault::Refused { subject: self.subject(view), reason: refused.to_string() });
    }

    pub(crate) fn take_faults(&self) -> BTreeSet<Fault> {
        self.faults.take()
    }

    /// What a timer of the present part has to mark.
    pub(crate) fn timer_subject(&self) -> Subject {
        match &*self.current.borrow() {
            None | Some(Part::Step(_)) => Subject::Everything,
            Some(Part::Volumes | Part::SomeVolumes { .. } | Part::Replication | Part::Backups) => Subject::Volumes,
            Some(Part::Service(id)) => Subject::Service(id.clone()),
            Some(Part::Stack(name)) => Subject::Stack(name.clone()),
        }
    }

    fn subject(&self, view: &View) -> String {
        match &*self.current.borrow() {
            None => "the swarm".to_owned(),
            Some(Part::Step(name)) => (*name).to_owned(),
            Some(Part::Volumes) => "the volumes".to_owned(),
            Some(Part::SomeVolumes { names, .. }) => format!("volume {}", names.first().map_or("", String::as_str)),
            Some(Part::Replication) => "the replicated volumes".to_owned(),
            Some(Part::Backups) => "the backups".to_owned(),
            Some(Part::Service(id)) => format!("service {}", view.service(id).map_or(id.as_str(), |it| &it.spec.name)),
            Some(Part::Stack(name)) => format!("stack {name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_model::services::task::{Mount, MountKind};
    use skep_store::Change;

    use super::*;
    use crate::plan::Plan;
    use crate::tests::World;
    use crate::tick::tick_isolated;
    use crate::{Ctx, Dirty, IdSource, SeededIds};

    /// Decides with a source of ids that panics once, after it has given so many.
    fn decide_with_one_panic(world: &World, good_ids: usize) -> Decision {
        let (mut ids, mut calls) = (SeededIds(99), 0..);
        let mut ids = || if calls.next() == Some(good_ids) { panic!("injected") } else { ids.next_id() };
        let mut ctx = Ctx { now: world.now, steady_since: world.steady_since, ids: &mut ids };
        tick_isolated(world.view(), &Dirty::all(), &mut ctx)
    }

    fn services_with_new_tasks(decision: &Decision) -> Vec<&ServiceId> {
        let created = decision.changes.iter().filter_map(|change| match change {
            Change::CreateTask(task) => Some(&task.service_id),
            _ => None,
        });
        created.collect()
    }

    #[test]
    fn a_panic_about_one_service_leaves_the_others_their_tasks() {
        let mut world = World::new(1);
        world.settle();
        let mut services = ["a", "b", "c"].map(|name| (world.create(name, |_| {}), name));
        services.sort();
        let decision = decide_with_one_panic(&world, 0);
        assert_eq!(Vec::from_iter(&decision.faults), [&Fault::Panic { subject: format!("service {}", services[0].1) }]);
        assert_eq!(services_with_new_tasks(&decision), [&services[1].0, &services[2].0]);
    }

    #[test]
    fn a_panic_about_one_volume_holds_back_only_its_users() {
        let mut world = crate::tests::automation::swarm(1);
        let services = ["db", "uploads"].map(|name| {
            let mount =
                Mount { kind: MountKind::Volume, source: name.into(), target: "/data".into(), ..Mount::default() };
            world.create(name, |spec| spec.task.container.mounts.push(mount))
        });
        // The tasks get their ids before the volumes do.
        let decision = decide_with_one_panic(&world, services.len());
        assert_eq!(Vec::from_iter(&decision.faults), [&Fault::Panic { subject: "volume db".to_owned() }]);
        assert_eq!(services_with_new_tasks(&decision), [&services[1]]);
    }

    #[test]
    fn without_the_steps_about_volumes_no_service_with_mounts_is_decided() {
        let mut world = World::new(1);
        let plain = world.create("web", |_| {});
        let with_data = world.create("db", |spec| spec.task.container.mounts.push(Mount::default()));
        let isolation = Isolation { skipped: [Part::Volumes].into(), ..Isolation::default() };
        assert!(isolation.skips(world.view(), &Part::Service(with_data)));
        assert!(!isolation.skips(world.view(), &Part::Service(plain)));
    }

    #[test]
    fn a_panic_outside_every_part_decides_nothing() {
        let decision = Isolation::decide(&View::default(), |_| panic!("injected"));
        assert_eq!(decision.changes, []);
        assert_eq!(Vec::from_iter(decision.faults), [Fault::Panic { subject: "the swarm".to_owned() }]);
    }

    #[test]
    fn a_refused_change_is_reported_with_its_subject() {
        let world = World::new(1);
        let mut plan = Plan::new(world.view(), world.now, world.steady_since);
        let missing = Change::RemoveService { service_id: "missing".parse().unwrap() };
        plan.part(Part::Stack("shop".to_owned()), |plan| plan.push(missing));
        let faults = Vec::from_iter(plan.take_faults().iter().map(Fault::to_string));
        assert_eq!(faults, ["its change of stack shop was refused: service missing not found"]);
    }
}
