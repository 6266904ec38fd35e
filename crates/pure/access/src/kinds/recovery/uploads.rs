//! Tells the user which data will be uploaded to the backup target, before the first upload begins.

use std::collections::BTreeSet;

use skep_model::ServiceId;
use skep_model::data::backup::{BackupTarget, EXCLUDE_LABEL, Policy, TargetSlot};
use skep_model::data::volume::mounts::FOLDER_LABEL;
use skep_model::data::volume::{HostVolumes, Volume};
use skep_model::resource::Stored;
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::size::format_bytes;
use skep_store::View;

use crate::volume_use::{left_out_of_backups, written_mounts};

/// Returns the sentences on the volumes that get their first backup in this target.
pub(super) fn of_target(view: &View, target: &BackupTarget) -> Vec<String> {
    if target.schedule.is_none() {
        return Vec::new();
    }
    let left_out = left_out_of_backups(view);
    let mut volumes = Vec::from_iter(
        view.all::<Volume>().filter(|it| it.status.home.node().is_some() && !left_out.contains(it.name)),
    );
    if volumes.is_empty() {
        return Vec::new();
    }
    // Folders are not measured, and may be the largest.
    volumes.sort_by_key(|volume| {
        (!volume.spec.labels.contains_key(FOLDER_LABEL), std::cmp::Reverse(bytes_of(view, volume)))
    });
    let names = Vec::from_iter(volumes.iter().map(|volume| {
        match (volume.spec.labels.get(FOLDER_LABEL), bytes_of(view, volume)) {
            (Some(folder), _) => format!("{} (the folder {folder})", volume.name),
            (None, Some(bytes)) => format!("{} ({})", volume.name, format_bytes(bytes)),
            (None, None) => volume.name.to_owned(),
        }
    }));
    let when = if target.was_empty { "within a minute" } else { "at its due time, or with `skep backup now`" };
    vec![
        format!("The first backup begins {when}. It uploads {}.", names.join(", ")),
        "`skep backup policy VOLUME --schedule off` leaves a volume out.".to_owned(),
    ]
}

fn bytes_of(view: &View, volume: &Stored<'_, Volume>) -> Option<u64> {
    view.get::<HostVolumes>(volume.status.home.node()?.as_str())?.spec.volumes.get(volume.name)?.bytes
}

/// Returns a sentence for each folder of the host that is backed up because of this spec. Unlike a new volume, such a
/// folder may be large from the start.
pub(in crate::kinds) fn of_new_folders(view: &View, spec: &ServiceSpec) -> BTreeSet<String> {
    let Some(target) = view.backup_target(TargetSlot::First) else { return BTreeSet::new() };
    let mounts = written_mounts(view, &Service::new(ServiceId::from_bits(0), spec.clone()));
    let new = mounts.iter().filter(|mount| view.get::<Volume>(&mount.name).is_none());
    let sentences = new.filter_map(|mount| {
        let policy = Policy::of_mount(spec, mount).ok().filter(|it| !it.is_off && it.excluded.is_empty())?;
        policy.schedule.as_ref().or(target.spec.schedule.as_ref())?;
        Some(format!(
            "all of the folder {} will be backed up to {}; the label {EXCLUDE_LABEL} leaves paths of the container out",
            mount.folder.as_ref()?,
            target.spec.target
        ))
    });
    sentences.collect()
}
