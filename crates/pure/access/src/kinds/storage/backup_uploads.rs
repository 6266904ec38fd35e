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

use crate::plain_copies;
use crate::volume_use::{left_out_of_backups, written_mounts};

/// Returns the sentences on the volumes that get their first backup in this target.
pub(in crate::kinds) fn of_target(view: &View, slot: TargetSlot, target: &BackupTarget) -> Vec<String> {
    let first = view.backup_target(TargetSlot::First).filter(|_| !slot.is_first()).map_or(target, |stored| stored.spec);
    if first.schedule.is_none() {
        return Vec::new();
    }
    let left_out = left_out_of_backups(view);
    let homed = view.all::<Volume>().filter(|it| it.status.home.node().is_some() && !left_out.contains(it.name));
    let mut volumes = Vec::from_iter(homed.map(|volume| {
        let folder = volume.spec.labels.get(FOLDER_LABEL).map(|folder| format!("the folder {folder}"));
        (bytes_of(view, &volume), volume.name.to_owned(), folder)
    }));
    let plain = plain_copies::all(view).into_iter().filter(|(_, copy)| copy.policy.off.is_none());
    volumes.extend(plain.map(|(name, copy)| (copy.bytes, name, None)));
    if volumes.is_empty() {
        return Vec::new();
    }
    // The largest take longest to be measured.
    volumes.sort_by_key(|(bytes, ..)| std::cmp::Reverse(bytes.unwrap_or(u64::MAX)));
    let names = Vec::from_iter(volumes.into_iter().map(|(bytes, name, folder)| {
        // A host measures a new volume at once, before its services have written to it.
        let size = bytes.filter(|bytes| *bytes > 0).map_or_else(|| "not measured yet".to_owned(), format_bytes);
        format!("{name} ({})", Vec::from_iter(folder.into_iter().chain([size])).join(", "))
    }));
    let when = if target.was_empty { "within a minute" } else { "at its due time, or with `skep backup now`" };
    vec![
        format!(
            "The first backup begins {when}. It uploads {}, and the images that no registry has.",
            names.join(", ")
        ),
        "`skep backup policy VOLUME --schedule off` leaves a volume out.".to_owned(),
    ]
}

fn bytes_of(view: &View, volume: &Stored<'_, Volume>) -> Option<u64> {
    view.get::<HostVolumes>(volume.status.home.node()?.as_str())?.spec.volumes.get(volume.name)?.bytes
}

/// Returns the sentence on a volume whose backups were off, and are not by its new policy.
pub(in crate::kinds) fn of_resumed(view: &View, name: &str) -> Option<String> {
    let (target, volume) = (view.backup_target(TargetSlot::First)?, view.get::<Volume>(name)?);
    let size = bytes_of(view, &volume).map(|bytes| format!(" ({})", format_bytes(bytes))).unwrap_or_default();
    Some(format!("{name}{size} is backed up to {} from now on.", target.spec.target))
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
