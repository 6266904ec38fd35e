//! Gives a sealed copy its own volumes in place of production's volumes and folders, and finds the backups that fill
//! them.

use skep_model::data::backup::{Restoration, Snapshot, TargetSlot};
use skep_model::data::volume::Volume;
use skep_model::data::volume::mounts::{self, HomedMount, host_path, is_within};
use skep_model::path::clean;
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::services::task::{Mount, MountKind, VolumeOptions};
use skep_model::{Labels, ServiceId};
use skep_store::View;

use super::Sealer;
use crate::kinds::recovery::restores::in_place;
use crate::kinds::stacks::previews::services::mark_volumes;

/// The origin of the data in one of the copy's volumes.
pub(super) struct Source {
    /// The name of production's volume.
    pub(super) volume: String,
    /// The labels of the copy's volume.
    labels: Labels,
}

fn last_backup<'a>(view: &'a View, volume: &str) -> Option<&'a Snapshot> {
    view.backup_history(TargetSlot::First, volume)?.last_good.as_ref()
}

impl Source {
    /// A dump is loaded by the database as it runs in production, so a new image then meets the old version's files.
    pub(super) fn restoration(&self, view: &View) -> Result<Restoration, String> {
        let name = &self.volume;
        let last = last_backup(view, name).ok_or(format!("{name} has no backup: `skep backup now` makes one"))?;
        let mut restoration = in_place(view, name, last, "", None).map_err(|reason| format!("{name}: {reason}"))?;
        restoration.folder = None;
        restoration.snapshot.details.labels = self.labels.clone();
        Ok(restoration)
    }
}

impl Sealer<'_> {
    /// Other folders of the host stay in the spec, where the check of its privileges finds them.
    pub(super) fn replace_mounts(&mut self, original: &ServiceSpec, spec: &mut ServiceSpec) -> Result<(), String> {
        let service = Service::new(ServiceId::from_bits(0), original.clone());
        let slots = match spec.mode {
            Mode::Replicated { replicas } => replicas.max(1),
            Mode::Global | Mode::GlobalJob | Mode::ReplicatedJob { .. } => 1,
        };
        let homed = Vec::from_iter((1..=slots).flat_map(|slot| mounts::of_slot(&service, slot)));
        let mut restored = Vec::new();
        for mount in &homed {
            let has_data = self.view.get::<Volume>(&mount.name).is_some_and(|it| it.status.home.node().is_some());
            if has_data && self.view.protection(&mount.name).is_some_and(|policy| policy.off.is_some()) {
                self.note_empty(mount.folder.as_ref().unwrap_or(&mount.name));
            } else if has_data {
                restored.push(mount);
            }
        }
        for mount in spec.task.containers_mut().flat_map(|(_, container)| &mut container.mounts) {
            let is_in_folder = |it: &&HomedMount| {
                it.folder.as_ref().zip(host_path(mount)).is_some_and(|(folder, path)| is_within(&clean(path), folder))
            };
            if let Some(marker) = homed.iter().find(is_in_folder) {
                *mount = self.in_place_of_folder(mount, marker, restored.contains(&marker));
            } else if mount.kind == MountKind::Volume {
                let has_home = homed.iter().any(|it| it.target == mount.target);
                if !has_home && !mount.source.is_empty() {
                    self.note_empty(&mount.source);
                }
                self.rename_volume(original, mount)?;
            }
        }
        let mut marked = spec.clone();
        mark_volumes(self.view, &self.copy.name, &mut marked);
        let own = Service::new(ServiceId::from_bits(0), marked);
        for mount in (1..=slots).flat_map(|slot| mounts::of_slot(&own, slot)) {
            if let Some(source) = restored.iter().find(|source| self.renamed(&source.name) == mount.name) {
                self.copy.sources.insert(mount.name, Source { volume: source.name.clone(), labels: mount.labels });
            }
        }
        Ok(())
    }

    fn note_empty(&mut self, name: &str) {
        self.copy.notes.insert(format!("On the copy, {name} begins empty, because skep does not back it up."));
    }

    /// Without its driver's options, the volume cannot lead to a file server or to a folder of the host.
    fn rename_volume(&self, original: &ServiceSpec, mount: &mut Mount) -> Result<(), String> {
        if let Some(options) = &mut mount.volume {
            (options.driver, options.labels) = Default::default();
        }
        let source = mount.source.replace("{{.Service.Name}}", &original.name);
        if source.contains(".Service.") {
            return Err(format!("has the volume {source}, whose name would be another in a copy"));
        }
        if !source.is_empty() {
            mount.source = self.renamed(&source);
        }
        Ok(())
    }

    /// `marker` is the volume that stands for the folder in production's backups.
    fn in_place_of_folder(&self, mount: &Mount, marker: &HomedMount, is_restored: bool) -> Mount {
        let (path, folder) =
            (clean(host_path(mount).unwrap_or_default()), marker.folder.as_deref().unwrap_or_default());
        let is_file = last_backup(self.view, &marker.name).is_some_and(|last| last.details.is_file);
        let subpath = if is_file { path.rsplit('/').next() } else { path.strip_prefix(folder) };
        let subpath = subpath.unwrap_or_default().trim_start_matches('/').to_owned();
        // An empty volume lacks the subfolder, so such a mount gets an anonymous volume.
        let (source, subpath) = match is_restored || subpath.is_empty() {
            true => (self.renamed(&marker.name), subpath),
            false => Default::default(),
        };
        Mount {
            source,
            target: mount.target.clone(),
            read_only: mount.read_only,
            volume: Some(VolumeOptions { no_copy: true, subpath, ..VolumeOptions::default() }),
            ..Mount::default()
        }
    }
}
