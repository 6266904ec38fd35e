//! Simulates containers that mount local volumes: the checks before a container is created and started, and the
//! container's writes.
//!
//! A container writes when it starts, when it ends, before and after it is frozen, and whenever its volume is read. On
//! most hosts, more writes would reveal no further bug. With DRBD replication they can, so containers on a host with
//! DRBD also write at random times.

use skep_agent::volumes::may_use;
use skep_model::TaskId;
use skep_model::services::task::{ContainerSpec, Task};
use skep_model::worker::assignment::AssignmentSet;

use super::{DataEvent, Mounter, Volumes};
use crate::HostId;
use crate::trace::Names;
use crate::world::World;
use crate::world::storage::{Kind, source_in_slot};

/// Returns the names of a task's local volumes, without asking the product.
pub(crate) fn local_volumes(container: &ContainerSpec, slot: Option<u64>) -> Vec<String> {
    let local = container.mounts.iter().filter(|mount| Kind::named(&mount.source) == Some(Kind::Local));
    local.map(|mount| source_in_slot(mount, slot)).collect()
}

impl Volumes {
    /// Records a task that a host works on, if it has local volumes.
    pub(crate) fn note(&mut self, task: &Task, names: &Names, host: HostId, set: Option<&AssignmentSet>) {
        let volumes = local_volumes(&task.spec.container, task.slot);
        if !volumes.is_empty() {
            let name = names.task(&task.id);
            let (id, service) = (task.id.clone(), task.service_id.clone());
            let homed = set.and_then(|set| set.homed.get(&id)).cloned().unwrap_or_default();
            let mounter = Mounter { id, service, name, host, volumes, needs_the_data: task.slot.is_some(), homed };
            self.mounters.insert(task.id.clone(), mounter);
        }
    }
}

impl World {
    /// Returns the running containers of a host that mount the volume.
    pub(super) fn writers<'a>(&'a self, host: HostId, name: &'a str) -> impl Iterator<Item = &'a Mounter> {
        let running = self.hosts[host.0].engine.running().filter_map(|task| self.volumes.mounters.get(task));
        running.filter(move |mounter| mounter.mounts(name))
    }

    pub(super) fn is_mounted(&self, host: HostId, name: &str) -> bool {
        self.writers(host, name).next().is_some()
    }

    /// Makes the daemon's check before it creates or starts a container. The engine then creates missing volumes.
    pub(crate) fn mount_volumes(&mut self, host: HostId, task: &TaskId) -> Result<(), String> {
        let Some(mounter) = self.volumes.mounters.get(task).cloned() else { return Ok(()) };
        if let Some(set) = &self.hosts[host.0].saved {
            for name in set.homed.get(task).into_iter().flatten().chain(&mounter.homed) {
                may_use(name, set.volumes.get(name), self.volumes.disks[host.0].marker(name))?;
            }
        }
        for name in &mounter.volumes {
            let id = self.volumes.next_serial();
            self.volumes.disks[host.0].create(name, id);
        }
        self.wake_volumes(host);
        Ok(())
    }

    /// Makes the engine's check that no volume of a container that starts is sealed.
    pub(crate) fn check_seals(&self, host: HostId, task: &TaskId) -> Result<(), String> {
        let mut names = self.volumes.mounters.get(task).into_iter().flat_map(|mounter| &mounter.volumes);
        let order = |name: &str| self.hosts[host.0].saved.as_ref()?.volumes.get(name);
        match names.find(|name| order(name).is_some_and(|order| order.is_sealed())) {
            Some(name) => Err(format!("the volume {name} is sealed")),
            None => Ok(()),
        }
    }

    /// Lets a container write once to each of its volumes, unless it is frozen.
    pub(crate) fn write_volumes(&mut self, task: &TaskId) {
        let Some(writer) = self.volumes.mounters.get(task).filter(|_| !self.is_held(task)).cloned() else { return };
        for name in &writer.volumes {
            let write = self.volumes.next_serial();
            match self.volumes.disks[writer.host.0].offered_key(name).cloned() {
                Some(key) => self.write_block(&writer, &key, write),
                None => self.acknowledge(name, &writer, write),
            }
        }
        self.wake_volumes(writer.host);
    }

    /// Adds a write that has returned to the files that its container sees.
    pub(super) fn acknowledge(&mut self, name: &str, writer: &Mounter, write: u64) {
        let mut others = self.all_hosts();
        others.retain(|host| *host != writer.host && self.completes_writes(*host, name));
        let elsewhere: Vec<Mounter> = others.into_iter().flat_map(|host| self.writers(host, name).cloned()).collect();
        let Some(folder) = self.volumes.disks[writer.host.0].volumes.get_mut(name) else { return };
        folder.writes.insert(write);
        self.volumes.written_at.insert(folder.id, self.now);
        let holds = self.watch.data(&DataEvent::Written { name, writer, folder, write, elsewhere });
        self.check(holds);
    }
}
