//! Tests of the status rows of volumes: why a task waits for its volume, and the progress of a move.

mod backups;
mod two_copies;

use std::time::Duration;

use skep_control::{Ctx, Dirty, SeededIds, membership, tick};
use skep_model::data::volume::{Arrival, ArrivalState, HostVolumes, LocalVolume, SetAsideCopy};
use skep_model::nodes::cluster::Cluster;
use skep_model::nodes::node::{Availability, NodeDescription, Role};
use skep_model::resource::Resource;
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::services::task::Mount;
use skep_model::{ClusterId, ServiceId};
use skep_store::{Batch, Change, Store};

use super::*;
use crate::{Metrics, alerts, overview};

const NOW: Timestamp = Timestamp::from_secs(1000);

/// A leader, and the nodes `n1` and `n2`, whose reports the test writes.
struct Swarm {
    store: Store,
    ids: SeededIds,
}

fn id(node: &str) -> NodeId {
    node.parse().unwrap()
}

impl Swarm {
    /// These nodes have files in a volume `data` when the service `db` is created.
    fn with_copies_on(nodes: &[&str]) -> Self {
        let mut swarm = Self { store: Store::new(), ids: SeededIds(1) };
        let founding = membership::found(Cluster::new(ClusterId::from_bits(1)), &mut swarm.ids);
        swarm.apply(founding.into_iter().chain([Change::Migrate]));
        for node in ["n1", "n2"] {
            swarm.apply(membership::admit(swarm.view(), &id(node), Role::Worker, Availability::Active, node, NOW));
            let description = NodeDescription { hostname: node.into(), ..NodeDescription::default() };
            swarm.apply(membership::ready(swarm.view(), &id(node), &description, None, NOW));
            let copy = nodes.contains(&node).then(|| ("data".to_owned(), LocalVolume::default()));
            swarm.report(node, |report| report.volumes.extend(copy));
        }
        let mut spec = ServiceSpec { name: "db".into(), ..ServiceSpec::default() };
        spec.task.container.mounts.push(Mount { source: "data".into(), ..Mount::default() });
        swarm.apply([Change::CreateService(Box::new(Service::new(ServiceId::from_bits(1), spec)))]);
        swarm
    }

    /// `n1` is the home, and has confirmed it.
    fn settled() -> Self {
        let mut swarm = Self::with_copies_on(&["n1"]);
        assert_eq!(swarm.row().state.as_str(), "preparing");
        swarm.mark("n1", 1);
        swarm
    }

    fn view(&self) -> &View {
        self.store.read()
    }

    /// Applies the changes, and then the leader's decisions.
    fn apply(&mut self, changes: impl IntoIterator<Item = Change>) {
        let mut changes = Vec::from_iter(changes);
        while !changes.is_empty() {
            self.store.apply(self.view().index() + 1, 1, &Batch::new(NOW, changes)).unwrap();
            let mut ctx = Ctx { now: NOW, steady_since: Timestamp::ZERO, ids: &mut self.ids };
            changes = tick(self.store.read(), &Dirty::all(), &mut ctx).changes;
        }
    }

    fn report(&mut self, node: &str, edit: impl FnOnce(&mut HostVolumes)) {
        let mut volumes = report(self.view(), &id(node)).cloned().unwrap_or_default();
        edit(&mut volumes);
        self.apply([self.view().put(Resource::new(node, volumes))]);
    }

    fn spec(&self) -> Volume {
        self.view().get::<Volume>("data").unwrap().spec.clone()
    }

    fn mark(&mut self, node: &str, epoch: u64) {
        let local =
            LocalVolume { marker: Some(self.spec().marker(epoch)), bytes: Some(2048), ..LocalVolume::default() };
        self.report(node, |report| drop(report.volumes.insert("data".into(), local)));
    }

    fn row(&self) -> VolumeRow {
        rows(self.view(), NOW).remove(0)
    }

    /// Returns the keys of the alerts, without those about nodes and the leader.
    fn alerts(&self, now: Timestamp) -> String {
        let overview = overview::of(self.view(), None, &Metrics::default(), now);
        let keys = alerts::problems(&overview, &[], &self.view().only(), now).into_keys();
        Vec::from_iter(keys.filter(|key| !key.starts_with("node-down") && key != alerts::NO_LEADER)).join(" ")
    }

    /// No agent starts the task here, which is an alert of its own after a while.
    fn alerts_about_data(&self, now: Timestamp) -> String {
        Vec::from_iter(self.alerts(now).split(' ').filter(|key| *key != "task-failing/db")).join(" ")
    }
}

#[test]
fn a_volume_says_why_its_task_waits() {
    let mut swarm = Swarm::settled();
    let row = swarm.row();
    assert_eq!((row.state.as_str(), &*row.home, row.bytes, &*row.users[0].name), ("ready", "n1", Some(2048), "db"));
    assert!(!row.failing && row.waiting.is_empty() && row.copies.is_empty(), "{row:?}");
    let waits = |swarm: &Swarm, state: &str, reason: &str| {
        let row = swarm.row();
        assert_eq!((row.state.as_str(), &row.waiting[..], row.failing), (state, &["db.1".to_owned()][..], true));
        assert!(row.obstacle.contains(reason), "{row:?}");
        assert_eq!(swarm.alerts(NOW), "volume-waiting/data");
    };
    swarm.report("n1", |report| report.volumes.clear());
    waits(&swarm, "missing", "is missing on n1");
    swarm.apply(membership::down(swarm.view(), &id("n1"), "silent", NOW));
    waits(&swarm, "unreachable", "is down");
    swarm.apply([Change::RemoveNode { node_id: id("n1") }]);
    waits(&swarm, "lost", "was removed");

    let ambiguous = Swarm::with_copies_on(&["n1", "n2"]);
    waits(&ambiguous, "ambiguous", "several nodes");
    assert_eq!(Vec::from_iter(ambiguous.row().copies.into_iter().map(|copy| copy.node)), ["n1", "n2"]);
}

#[test]
fn a_move_shows_its_progress_and_then_the_copy_that_it_left() {
    let mut swarm = Swarm::settled();
    let preview = drain_preview(swarm.view(), swarm.view().node(&id("n1")).unwrap());
    assert_eq!((&*preview.volumes[0].outcome, preview.notes.len()), ("moves to n2", 1));

    let status = swarm.view().get::<Volume>("data").unwrap().status.clone();
    let spec = Volume { move_to: Some(id("n2")), ..swarm.spec() };
    swarm.apply([swarm.view().put(Resource::with_status("data", spec, status))]);
    let mut progress = |state| {
        swarm.report("n2", |report| drop(report.arriving.insert("data".into(), Arrival { epoch: 2, state })));
        let row = swarm.row();
        assert_eq!((row.state.as_str(), row.failing), ("moving", false));
        row.moving.unwrap().progress
    };
    let expected_pause = Some(Duration::from_secs(3));
    assert_eq!(
        progress(ArrivalState::Copying { round: 2, done_bytes: 1024, total_bytes: 2048, expected_pause }),
        "round 2, 1 KiB of 2 KiB, expected pause 3 seconds"
    );
    assert_eq!(
        progress(ArrivalState::CaughtUp { total_bytes: 2048, expected_pause: Duration::ZERO }),
        "final copy, with its tasks stopped, expected pause under a second"
    );

    swarm.mark("n2", 2);
    let copy = SetAsideCopy { name: "data".into(), since: NOW, ..SetAsideCopy::default() };
    let key = swarm.spec().marker(1).key();
    swarm.report("n1", |report| *report = HostVolumes { set_aside: [(key, copy)].into(), ..HostVolumes::default() });
    let row = swarm.row();
    assert_eq!((row.state.as_str(), &*row.home, row.moving), ("ready", "n2", None));
    let [copy] = &row.copies[..] else { panic!("{:?}", row.copies) };
    assert_eq!((&*copy.node, copy.state.as_str()), ("n1", "set aside"));
    assert_eq!(copy.remove_at, NOW.plus(Duration::from_hours(24)).to_string());
}
