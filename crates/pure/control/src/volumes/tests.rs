//! The fixture for the tests of volumes: a swarm with fake hosts. The hosts handle their volumes with the real logic of
//! the crate `agent`. A transfer of data advances only when the test says so.

mod backups;
mod database_tests;
mod disks;
mod folders;
mod homes;
mod moves;
mod plain_copies;
mod removals;
mod restores;
mod search;
mod standbys;

use std::time::Duration;

use skep_model::ServiceId;
use skep_model::data::volume::{Volume, VolumeStatus};
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{Mount, Placement, Task};
use skep_store::{Batch, Change, Format};

pub(crate) use self::disks::Disk;
use super::record::Record;
use crate::tests::{World, node_id};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_hours(24);

/// A swarm whose hosts report their volumes.
fn swarm(nodes: usize) -> World {
    let mut world = World::new(nodes);
    world.upgrade();
    world
}

fn mount(spec: &mut ServiceSpec, volume: &str) {
    spec.task.container.mounts.push(Mount { source: volume.into(), target: format!("/{volume}"), ..Mount::default() });
}

fn constrain(spec: &mut ServiceSpec, constraint: &str) {
    spec.task.placement = Some(Placement { constraints: vec![constraint.into()], ..Placement::default() });
}

fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
    spec.labels.insert(key.to_owned(), value.to_owned());
}

impl World {
    fn upgrade(&mut self) {
        self.try_apply(Batch::new(self.now, vec![Change::Migrate]).needing(Format::THIRD)).unwrap();
        for node in self.hosts.keys() {
            self.disks.entry(node.clone()).or_default();
        }
        self.work();
        self.settle();
    }

    /// Runs a service with one volume, and writes to that.
    fn database(&mut self, name: &str, volume: &str, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceId {
        let id = self.create(name, |spec| {
            mount(spec, volume);
            edit(spec);
        });
        self.settle();
        for task in self.running(&id) {
            let disk = self.disks.entry(task.node_id.unwrap()).or_default();
            disk.write(&volume.replace("{{.Task.Slot}}", &task.slot.unwrap().to_string()));
        }
        self.settle();
        id
    }

    fn remove(&mut self, service: &ServiceId) {
        self.apply(vec![Change::RemoveService { service_id: service.clone() }]);
        self.settle();
    }

    fn disk(&mut self, node: &str) -> &mut Disk {
        self.disks.entry(node_id(node)).or_default()
    }

    fn status(&self, volume: &str) -> VolumeStatus {
        self.view().get::<Volume>(volume).unwrap().status.clone()
    }

    fn home(&self, volume: &str) -> String {
        self.status(volume).home.node().map(ToString::to_string).unwrap_or_default()
    }

    /// Changes a volume's record as a user's command does.
    fn command(&mut self, volume: &str, edit: impl FnOnce(&mut Record)) {
        let mut record = Record::of(&self.view().get(volume).unwrap());
        edit(&mut record);
        self.apply(vec![self.view().put(record.into_resource())]);
        self.settle();
    }

    fn wanted_task(&self, service: &ServiceId) -> Task {
        self.tasks(service).into_iter().filter(Task::is_wanted).max_by_key(|task| task.meta.created_at).unwrap()
    }

    fn obstacle(&self, service: &ServiceId) -> String {
        super::obstacle(self.view(), &self.wanted_task(service)).unwrap_or_default()
    }

    /// Lets every move take its next round.
    fn copy(&mut self) {
        self.disks.values_mut().for_each(|disk| disk.may_copy = true);
        self.work();
        self.settle();
    }
}
