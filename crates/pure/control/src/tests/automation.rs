//! Helpers for the tests of automatic features, such as autoscaling and schedules. These tests run in the small fake
//! swarm of [`crate::tests`]. Changes of leader and wrong clocks are left to the simulator.

mod canaries;
pub(crate) mod images;
mod placement;
mod scaling;
mod schedules;

use std::time::Duration;

use skep_access::{Caller, Facts, Intent, admit};
use skep_model::deploys::automation::AutomationRecord;
use skep_model::routing::load::LoadReport;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::TaskState;
use skep_model::{NodeId, ServiceId};
use skep_store::Change;

use super::{World, node_id, replicas};
use crate::Ctx;
use crate::automation::Loads;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

/// Its clock shows a full hour.
pub(crate) fn swarm(nodes: usize) -> World {
    let mut world = World::new(nodes);
    world.exits = [("done".into(), 0), ("crash".into(), 1)].into();
    world.apply(vec![Change::Migrate]);
    world.pass(HOUR - 1000 * SECOND);
    world
}

/// Sets labels that are written as `KEY=VALUE; KEY=VALUE`.
pub(crate) fn set_labels(spec: &mut ServiceSpec, labels: &str) {
    let pairs = labels.split("; ").filter_map(|label| label.split_once('='));
    spec.labels.extend(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
    skep_model::deploys::automation::check(spec, &spec.labels).unwrap();
}

impl World {
    fn automate(&mut self, name: &str, labels: &str, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceId {
        let id = self.create(name, |spec| {
            edit(spec);
            set_labels(spec, labels);
        });
        self.settle();
        id
    }

    /// Updates the service a second later, so that its new tasks are younger than the old ones.
    fn amend(&mut self, id: &ServiceId, edit: impl FnOnce(&mut ServiceSpec)) {
        self.pass(SECOND);
        self.update(id, edit);
        self.settle();
    }

    fn release(&mut self, id: &ServiceId, image: &str) {
        self.amend(id, |spec| spec.task.container.image = image.into());
    }

    fn ask_admission(&mut self, intent: &Intent) {
        let facts = Facts { now: self.now, ..Facts::default() };
        self.try_apply(admit(self.view(), &Caller::OWNER, intent, &facts).unwrap().batch).unwrap();
        self.settle();
    }

    fn undo_update(&mut self, id: &ServiceId) {
        let version = self.view().service(id).unwrap().meta.version;
        self.ask_admission(&Intent::RollBackService { reference: id.to_string(), version });
    }

    fn hear(&mut self, loads: &mut Loads, reports: impl IntoIterator<Item = (NodeId, LoadReport)>) {
        reports.into_iter().for_each(|(node, report)| loads.report(node, report));
        let ctx = Ctx { now: self.now, steady_since: self.steady_since, ids: &mut self.ids };
        let changes = loads.decide(self.store.read(), &ctx);
        self.apply(changes);
        self.settle();
    }

    fn record_of(&self, id: &ServiceId) -> AutomationRecord {
        self.view().automation(id).cloned().unwrap_or_default()
    }

    pub(crate) fn last_note(&self, id: &ServiceId) -> String {
        self.record_of(id).notes.pop().map(|note| note.text).unwrap_or_default()
    }

    /// The images of the running tasks, sorted and joined with spaces.
    pub(crate) fn serving_images(&self, id: &ServiceId) -> String {
        let running = self.view().tasks_of_service(id).filter(|task| task.status.state == TaskState::Running);
        let wanted = running.filter(|task| task.is_wanted());
        let mut images = Vec::from_iter(wanted.map(|task| task.spec.container.image.as_str()));
        images.sort_unstable();
        images.join(" ")
    }
}
