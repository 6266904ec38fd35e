//! Tracks the containers that use replicated volumes (ADR 0054), and kills those containers when this host must stop
//! writing to its copy of the volume.
//!
//! Three steps make sure that the kill also reaches a process that is just being started, by a container's start or by
//! an exec:
//!
//! 1. The volume is closed to containers. A starting container checks for this after its OCI runtime spec is written.
//! 2. The runtime spec is deleted. A new process checks that the spec still exists after it has joined the container's
//!    cgroup.
//! 3. Every process in the cgroup gets SIGKILL.
//!
//! A start also records the cgroup's path in the container's OCI bundle, so that steps 2 and 3 work while the daemon is
//! down.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use skep_os::file::Durability;
use skep_os::{locked, try_blocking};

use super::Engine;
use crate::boxed;
use crate::cgroup::Cgroup;
use crate::container::{ContainerRecord, MountRecord};
use crate::error::{EngineError, Result};
use crate::handle::Container;
use crate::spec::HostFeatures;
use crate::volume::Access;

/// Kills the users of a device on a host whose daemon has died, and so starts no others.
pub fn kill_users_without_daemon(exec_root: &Path, key: &str) -> io::Result<()> {
    let features = crate::cgroup::hierarchies();
    for entry in std::fs::read_dir(exec_root.join("bundles"))? {
        let bundle = entry?.path();
        match std::fs::read_to_string(note_of_use(&bundle, key)) {
            Ok(cgroup) => kill(&bundle, &Cgroup::new(&features, &cgroup), &features)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn note_of_use(bundle: &Path, key: &str) -> PathBuf {
    bundle.join(format!("uses-{key}"))
}

fn kill(bundle: &Path, cgroup: &Cgroup, features: &HostFeatures) -> io::Result<()> {
    match std::fs::remove_file(bundle.join("config.json")) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => cgroup.kill_without_waiting(features),
    }
}

impl Engine {
    /// Closes an offer, and returns once no process of its users can run its program again. Waits neither for their end
    /// nor for other operations on them, since both may need the frozen device.
    #[boxed]
    pub async fn kill_users_of_device(&self, name: &str, key: &str) -> Result<()> {
        let (engine, name, key) = (self.clone(), name.to_owned(), key.to_owned());
        try_blocking(move || {
            let users = engine.inner.volumes.close_device(&name, &key);
            let mut outcome = Ok(());
            for container in users.iter().filter_map(|id| engine.find(id).ok()) {
                tracing::warn!(container.id = %container.id, volume = name, "killing a user of a closed volume");
                if let Err(error) = engine.kill_without_waiting(&container) {
                    let text = format!("cannot kill {}, which uses the volume {name}: {error}", container.name());
                    outcome = Err(EngineError::Internal(text));
                }
            }
            outcome
        })
        .await
    }

    fn kill_without_waiting(&self, container: &Container) -> io::Result<()> {
        let _pass = self.interrupt_freezes(container, "killed");
        kill(&self.oci_bundle(&container.id), &self.cgroup(&container.record()), &self.inner.features)
    }

    /// Notes a starting container as a user of its devices, for [`kill_users_without_daemon`].
    pub(super) fn note_use_of_devices(&self, record: &ContainerRecord) -> Result<()> {
        for key in self.devices_of(record).iter().filter_map(|name| self.inner.volumes.device_of(name)) {
            let note = note_of_use(&self.oci_bundle(&record.id), &key);
            skep_os::file::write_private(&note, self.cgroup_path(record).as_bytes(), Durability::Whole)
                .map_err(EngineError::file("failed to write", &note))?;
        }
        Ok(())
    }

    /// Returns the replicated volume whose files a mount gives to its container.
    fn device_behind(&self, mount: &MountRecord) -> Option<String> {
        let source = match mount.kind.as_str() {
            "volume" => self.data_behind(&mount.name),
            "bind" => mount.source.clone(),
            _ => return None,
        };
        Some(self.data_behind(&source)).filter(|name| self.inner.volumes.is_replicated(name))
    }

    pub(super) fn devices_of(&self, record: &ContainerRecord) -> BTreeSet<String> {
        record.mounts.iter().filter_map(|mount| self.device_behind(mount)).collect()
    }

    /// Returns the replicated volumes that a container mounts by their path on the host. It is their user, too.
    pub(super) fn devices_by_path(&self, record: &ContainerRecord) -> Vec<(String, Access)> {
        let by_path = |mount: &MountRecord| {
            let name = self.device_behind(mount).filter(|name| *name != mount.name)?;
            Some((name, Access::of(mount.rw)))
        };
        record.mounts.iter().filter_map(by_path).collect()
    }

    pub(super) fn check_devices_open(&self, record: &ContainerRecord) -> Result<()> {
        Ok(self.devices_of(record).iter().try_for_each(|name| self.inner.volumes.check_open(name))?)
    }

    pub(super) fn has_stalled_device(&self, record: &ContainerRecord) -> bool {
        self.devices_of(record).iter().any(|name| self.inner.volumes.is_stalled(name))
    }

    /// Reads a clock that runs while the container or one of its devices is frozen. Checks do not count that time.
    pub(super) fn time_held(&self, container: &Container) -> Duration {
        let devices = self.devices_of(&container.record());
        let stalled: Duration = devices.iter().map(|name| self.inner.volumes.time_stalled(name)).sum();
        stalled + locked(&container.frozen_time).total()
    }
}
