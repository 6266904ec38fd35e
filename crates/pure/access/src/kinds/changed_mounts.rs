//! Finds the paths in a service's containers that a new spec would part from their data.

mod backing;
mod permit;

use std::collections::BTreeSet;

use skep_model::path::clean;
use skep_model::seed::SurveyQuery;
use skep_model::service::ServiceSpec;
use skep_model::shipped::{is_in, is_in_any};
use skep_model::task::{ContainerSpec, Mount};
use skep_model::volume::claims::ORDINAL;
use skep_model::volume::history::DataHistory;
use skep_model::volume::mounts::{FOLDER_LABEL, is_within};
use skep_model::volume::{Volume, database};
use skep_store::View;

use self::backing::{Backing, backing, paths_in_memory, targets, with_plain_mounts};
pub(super) use self::backing::{is_same_part, subpath, volume_name};
pub(super) use self::permit::Permit;
use self::permit::left_by_label;
use super::volume_facts::{describe, exists, home, survey};
use crate::denied::{Denied, Result};
use crate::request::Request;

pub(super) struct Check<'a> {
    request: &'a Request<'a>,
    permit: Permit<'a>,
    /// The volumes of earlier revisions, whose data is older.
    pub(super) earlier: BTreeSet<String>,
    /// True if only a volume in `earlier` needs consent.
    starts_anew: bool,
    pub(super) changes: Vec<String>,
    refusals: Vec<String>,
    /// The volumes and folders that a sentence names already.
    pub(super) named: BTreeSet<String>,
}

/// Returns what an update through Docker's or Kubernetes' API takes out of use, or refuses it.
pub(super) fn check_update(request: &Request<'_>, old: &ServiceSpec, new: &ServiceSpec) -> Result<Vec<String>> {
    let mut check = Check::new(request, Permit::of(new));
    check.service(old, new)?;
    check.verdict()?;
    Ok(check.changes)
}

/// Returns what a new service leaves of the data of a removed one with its name. Removing a service is Docker's way to
/// start anew, so only the return to outdated data is refused.
pub(super) fn check_creation(request: &Request<'_>, new: &ServiceSpec) -> Result<Vec<String>> {
    let mut check = Check::new(request, Permit::of(new));
    check.starts_anew = true;
    check.successor_of_removed(new)?;
    check.verdict()?;
    Ok(check.changes)
}

/// Returns what the rollback of one service takes out of use, or refuses it.
pub(super) fn check_rollback(request: &Request<'_>, old: &ServiceSpec, new: &ServiceSpec) -> Result<Vec<String>> {
    let mut check = Check::new(request, Permit::Rollback(left_by_label(new)));
    check.earlier.extend(new.task.mounts().filter_map(volume_name));
    check.service(old, new)?;
    check.verdict()?;
    Ok(check.changes)
}

/// Whether a folder of the host has a home, or the service's only task has run with it.
pub(super) fn is_guarded_folder(view: &View, service: &str, path: &str) -> bool {
    if view.get::<DataHistory>(service).is_some_and(|written| written.spec.nodes.contains_key(path)) {
        return true;
    }
    let homed = view.all::<Volume>().filter(|volume| volume.status.home.node().is_some());
    homed.filter_map(|volume| volume.spec.labels.get(FOLDER_LABEL)).any(|folder| is_within(path, folder))
}

impl<'a> Check<'a> {
    pub(super) fn new(request: &'a Request<'a>, permit: Permit<'a>) -> Self {
        Self {
            request,
            permit,
            earlier: [].into(),
            starts_anew: false,
            changes: Vec::new(),
            refusals: Vec::new(),
            named: [].into(),
        }
    }

    pub(super) fn service(&mut self, old: &ServiceSpec, new: &ServiceSpec) -> Result<()> {
        if let Some(history) = self.request.view.get::<DataHistory>(&new.name) {
            self.earlier.extend(history.spec.former_volumes.iter().map(|name| name.replace(ORDINAL, "1")));
        }
        self.unkept_database(old, new);
        let old_task = with_plain_mounts(self.request.view, &old.task);
        for (name, container) in with_plain_mounts(self.request.view, &new.task).containers_mut() {
            if let Some(old) = old_task.container_named(name) {
                self.container(&new.name, old, container)?;
            }
        }
        Ok(())
    }

    /// Compares a new service with the mounts that a removed one with its name had.
    pub(super) fn successor_of_removed(&mut self, new: &ServiceSpec) -> Result<()> {
        let Some(history) = self.request.view.get::<DataHistory>(&new.name) else { return Ok(()) };
        let mut old = new.clone();
        let container = &mut old.task.container;
        let is_recorded = |mount: &Mount| history.spec.mounts.iter().any(|earlier| earlier.target == mount.target);
        container.mounts.retain(|mount| !is_recorded(mount));
        container.mounts.extend(history.spec.mounts.iter().cloned());
        self.service(&old, new)
    }

    /// Refuses to replace the task of a database server that has its data in an anonymous volume. A pod without a
    /// volume is meant to start empty.
    fn unkept_database(&mut self, old: &ServiceSpec, new: &ServiceSpec) {
        let view = self.request.view;
        let Some(folder) = database::unkept_folder(&old.task.container) else { return };
        if old.workload.is_some() || old.mode.is_job() || old.task == new.task {
            return;
        }
        let mut tasks =
            view.service_named(&old.name).into_iter().flat_map(|service| view.tasks_of_service(&service.id));
        let Some(task) = tasks.find(|task| task.is_live() && task.has_run()) else { return };
        let volume = database::mounts(&new.task.container).find_map(volume_name);
        let is_in_memory = backing(&old.task.container, folder).0 == Backing::Memory;
        if is_in_memory || volume.as_ref().is_some_and(|volume| exists(view, volume)) {
            return;
        }
        self.named.insert(folder.to_owned());
        let Some(consent) = self.permit.missing(folder) else { return };
        let (container, name) = (task.slot_name(), volume.as_deref().unwrap_or("VOLUME"));
        let mount = if volume.is_some() { String::new() } else { format!(", and mount VOLUME at {folder}") };
        self.refusals.push(format!(
            "{}, because {container} has no named volume at {folder}, and its database would end with it.\nTo take the \
             data along, stop its clients, run `docker cp -a {container}:{folder}/. - | skep volume import {name} -`\
             {mount}\nTo give it up, {consent}",
            self.permit.outcome()
        ));
    }

    pub(super) fn verdict(&self) -> Result<()> {
        if self.refusals.is_empty() { Ok(()) } else { Err(Denied::BadRequest(self.refusals.join("\n\n"))) }
    }

    fn container(&mut self, service: &str, old: &ContainerSpec, new: &ContainerSpec) -> Result<()> {
        if old.mounts == new.mounts && paths_in_memory(old).eq(paths_in_memory(new)) {
            return Ok(());
        }
        let volumes = BTreeSet::from_iter(new.mounts.iter().filter_map(volume_name));
        let is_added = |name: &&String| old.mounts.iter().filter_map(volume_name).all(|earlier| earlier != **name);
        let empty_volume = volumes.iter().filter(is_added).find(|name| !exists(self.request.view, name));
        for path in BTreeSet::from_iter(targets(old).chain(targets(new))) {
            let ((before, mount), (after, new_mount)) = (backing(old, &path), backing(new, &path));
            if let (Backing::Anonymous, Backing::Volume { name, .. }) = (&before, &after)
                && !exists(self.request.view, name)
            {
                self.changes.push(format!(
                    "{path} of {service} gets the new, empty volume {name}. Its present files are in an anonymous \
                     volume that ends with its task: `docker cp` saves them."
                ));
            }
            let Some(mount) = mount else { continue };
            let is_same = match (&before, &after) {
                (Backing::Volume { name, part }, Backing::Volume { name: new_name, part: new_part }) => {
                    name == new_name && is_same_part(part, new_part)
                }
                _ => before == after,
            };
            let is_inner = clean(&mount.target) != path;
            // A read-only file over a part of a volume is the usual way to override a setting.
            let is_override = is_inner && after != Backing::Memory && new_mount.is_none_or(|mount| mount.read_only);
            // Without its last writer, a path of the project would show the client's files again.
            let is_free_reader = mount.read_only && after != Backing::ShippedFiles;
            if is_same || is_override || is_free_reader {
                continue;
            }
            let view = self.request.view;
            let (name, place) = match &before {
                Backing::Volume { name, part } if self.has_data(old, name, part)? => (name, describe(view, name)),
                Backing::HostFolder(folder) if !is_inner && is_guarded_folder(view, service, folder) => {
                    (folder, format!("the host's folder {folder}"))
                }
                _ => continue,
            };
            // An image that moves its `VOLUME` would start on the new one.
            let successor = empty_volume.filter(|_| !volumes.contains(name)).map(String::as_str);
            // Only a deploy knows the image's `VOLUME`, which would be empty in the mount's place.
            let may_be_image_volume = !matches!(self.permit, Permit::Flag(_))
                && matches!(before, Backing::Volume { .. })
                && !volumes.contains(name);
            let is_needed = may_be_image_volume || database::mounts(old).any(|of_database| of_database == mount);
            let unmounted = match successor {
                Some(new) => (format!("no volume, and another path the new, empty volume {new}"), true),
                None => ("no volume".to_owned(), is_needed),
            };
            self.part(&format!("{path} of {service}"), name, &place, [&before, &after], unmounted);
        }
        Ok(())
    }

    /// Whether a part of a volume has more than the project's files. Without an answer it may.
    fn has_data(&self, container: &ContainerSpec, volume: &str, part: &str) -> Result<bool> {
        let query = SurveyQuery { paths: [part.to_owned()].into() };
        let Some(survey) = survey(self.request, volume, query, false)? else {
            return Ok(home(self.request.view, volume).is_some());
        };
        let is_of_volume = |target: &str| container.mounts.iter().any(|m| m.source == volume && m.target == target);
        let seeds = container.shipped.iter().filter(|files| is_of_volume(&files.target));
        let kept = BTreeSet::from_iter(seeds.flat_map(|files| &files.rules).flat_map(|rules| rules.kept.clone()));
        let seeded_files = survey.record.iter().filter(|(_, seeded)| !seeded.content.is_folder());
        let seeded_data = seeded_files.map(|(path, _)| path.as_str()).filter(|path| is_in_any(path, &kept));
        Ok(survey.written().chain(seeded_data).any(|path| is_in(path, part)))
    }

    /// Notes that `subject` loses the data `name`, which is in `place`. `unmounted` says what it gets if
    /// nothing is mounted there afterwards, and whether that needs consent.
    fn part(
        &mut self,
        subject: &str,
        name: &str,
        place: &str,
        [before, after]: [&Backing; 2],
        unmounted: (String, bool),
    ) {
        let view = self.request.view;
        let (gets, needs_consent) = match after {
            Backing::Volume { name: new, .. } if new == name => ("another folder of its volume".to_owned(), true),
            Backing::Volume { name: new, .. } if !exists(view, new) => (format!("the new, empty volume {new}"), true),
            Backing::Volume { name: new, .. } if self.earlier.contains(new) => {
                (format!("other data, in the volume {new}"), true)
            }
            // Somebody has filled it for this purpose.
            Backing::Volume { name: new, .. } => (describe(view, new), false),
            Backing::HostFolder(folder) => (format!("the host's folder {folder}, which may be empty"), true),
            Backing::ShippedFiles => ("a read-only copy of the project's files".to_owned(), true),
            Backing::Anonymous => ("an empty volume that ends with its task".to_owned(), true),
            Backing::Memory => ("an empty folder in memory".to_owned(), true),
            Backing::Nothing => unmounted,
        };
        let is_outdated =
            matches!(after, Backing::Volume { name, .. } if self.earlier.contains(name) && exists(view, name));
        let needs_consent = if self.starts_anew { is_outdated } else { needs_consent };
        self.named.insert(name.to_owned());
        if let Backing::Volume { name: new, .. } = after {
            self.named.insert(new.clone());
        }
        let (true, Some(consent)) = (needs_consent, self.permit.missing(name)) else {
            self.changes.push(format!("{subject} gets {gets}. Its data stays in {place}."));
            return;
        };
        let outcome = if self.starts_anew { "nothing was created" } else { self.permit.outcome() };
        let mut text = format!("{outcome}, because {subject} would get {gets}. Its data is in {place}.");
        if let (Backing::Volume { part, .. }, Backing::Volume { name: new, part: new_part }) = (before, after)
            && is_same_part(part, new_part)
            && !exists(view, new)
        {
            text += &format!("\nTo take the data along, stop its writers and run: skep volume copy {name} {new}");
        }
        if let Backing::HostFolder(folder) = before {
            text += &format!("\nTo keep the data, mount {folder} by that absolute path.");
        }
        self.refusals.push(text + &format!("\nTo go on without it, and keep it where it is, {consent}"));
    }
}
