//! Detects when a change to a service would cut a path in its containers off from the data that is stored there now,
//! for example by removing a mount.

use std::collections::BTreeSet;

use skep_model::containers::shipped::{is_in, is_in_any, join};
use skep_model::data::seed::SurveyQuery;
use skep_model::data::volume::history::DataHistory;
use skep_model::data::volume::writers::Program;
use skep_model::data::volume::{Volume, database};
use skep_model::path::clean;
use skep_model::services::service::ServiceSpec;
use skep_model::services::storage::holds_data;
use skep_model::services::task::{ContainerSpec, Mount};

use super::backing::{
    Backing, backing, is_guarded_folder, is_same_part, paths_in_memory, targets, volume_name, with_plain_mounts,
};
use super::comparison::{Comparison, stack_of};
use super::findings::Findings;
use crate::denied::Result;
use crate::kinds::storage::volume_facts::{describe, exists, home, survey};
use crate::request::Request;

struct Check<'a, 'b> {
    request: &'a Request<'a>,
    swarm: &'a Comparison<'a>,
    /// The service after the write.
    spec: &'a ServiceSpec,
    findings: &'a mut Findings<'b>,
    /// True if only a return to an earlier volume, whose data is older, needs consent.
    starts_anew: bool,
}

pub(super) fn check(
    request: &Request<'_>,
    swarm: &Comparison<'_>,
    spec: &ServiceSpec,
    findings: &mut Findings<'_>,
) -> Result<()> {
    let history = swarm.view.get::<DataHistory>(&spec.name).map(|stored| stored.spec);
    let mut check = Check { request, swarm, spec, findings, starts_anew: false };
    if let Some(old) = swarm.earlier(spec) {
        return check.service(old);
    }
    for removed in swarm.removed().filter(|removed| may_be_renamed(removed, spec)) {
        let mut old = removed.clone();
        old.task.container.mounts.retain(|mount| !check.has_other_writer(mount));
        check.service(&old)?;
    }
    // Removing a service and creating it again is Docker's way to start anew. `skep down` is not.
    check.starts_anew = swarm.revision_of(spec).is_none();
    history.map_or(Ok(()), |history| check.service(&with_recorded_mounts(spec, history)))
}

/// Whether a new service may be one that the same write removes, under another name. The volumes that are named after
/// it would be new.
fn may_be_renamed(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let [old, new] = [old, new].map(|spec| &spec.task.container);
    let [before, after] = [old, new].map(|container| {
        let written = container.mounts.iter().filter(|mount| !mount.read_only && holds_data(mount));
        BTreeSet::from_iter(written.map(|mount| &mount.target))
    });
    let [old_image, new_image] = [old, new].map(|container| Program::new(&container.image, &[], &[]).image);
    let keeps_data = !after.is_empty() || (database::is_server(old) && database::is_server(new));
    !before.is_disjoint(&after) || (old_image == new_image && keeps_data)
}

/// Returns the service with the mounts that a removed one of its name had.
fn with_recorded_mounts(spec: &ServiceSpec, history: &DataHistory) -> ServiceSpec {
    let mut old = spec.clone();
    let mounts = &mut old.task.container.mounts;
    mounts.retain(|mount| history.mounts.iter().all(|earlier| earlier.target != mount.target));
    mounts.extend(history.mounts.iter().cloned());
    old
}

impl Check<'_, '_> {
    fn service(&mut self, old: &ServiceSpec) -> Result<()> {
        let (view, new) = (self.request.view, self.spec);
        self.unkept_database(old, new);
        let old_task = with_plain_mounts(view, &old.task);
        for (name, container) in with_plain_mounts(view, &new.task).containers_mut() {
            if let Some(old) = old_task.container_named(name) {
                self.container(&new.name, old, container)?;
                self.moved_database(old, container)?;
            }
        }
        Ok(())
    }

    /// Whether the revision fills the volume for the service's new spec, which may then mount it elsewhere.
    fn gets_other_files(&self, volume: &str) -> bool {
        let replaced = self.swarm.revision_of(self.spec).map(|revision| revision.data_step.replaced_volumes());
        replaced.is_some_and(|names| names.iter().any(|name| *name == volume))
            && self.spec.task.mounts().any(|mount| volume_name(mount).is_some_and(|name| name == volume))
    }

    /// Whether another service writes to the mount's data after the write.
    fn has_other_writer(&self, mount: &Mount) -> bool {
        let others = self.swarm.after().filter(|other| other.name != self.spec.name);
        let mut mounts = others.filter(|other| !other.mode.is_job()).flat_map(|other| other.task.mounts());
        holds_data(mount) && mounts.any(|theirs| !theirs.read_only && theirs.source == mount.source)
    }

    /// Refuses a setting such as `PGDATA` that sends a database server to a folder without its files.
    fn moved_database(&mut self, old: &ContainerSpec, new: &ContainerSpec) -> Result<()> {
        let folders = database::data_folder(old).zip(database::data_folder(new));
        let Some((old_folder, new_folder)) = folders.filter(|(old, new)| old != new) else { return Ok(()) };
        let (before, after) = (backing(old, &old_folder).0, backing(new, &new_folder).0);
        let view = self.request.view;
        let had_data = match &before {
            Backing::Volume { name, .. } => home(view, name).is_some(),
            Backing::HostFolder(folder) => is_guarded_folder(view, &self.spec.name, folder),
            _ => false,
        };
        let is_named = self.findings.named.contains(before.name()) || self.gets_other_files(before.name());
        if !had_data || is_named || before == after || self.has_database(new, &after)? {
            return Ok(());
        }
        let (service, place) = (&self.spec.name, before.described(view));
        let Some(consent) = self.findings.missing_consent(self.spec, before.name()) else {
            self.findings.effects.push(format!("{service} gets a new database. Its data stays in {place}."));
            return Ok(());
        };
        self.findings.refusals.push(format!(
            "{}, because {service} would start an empty database in {new_folder}. Its data is in {old_folder}, in \
             {place}.\nTo keep the data, leave the setting as it was, or stop the server and move its files.\nTo go \
             on without it, and keep it where it is, {consent}",
            self.findings.outcome(self.spec)
        ));
        Ok(())
    }

    /// Whether the home has shown the server's files in that place.
    fn has_database(&self, container: &ContainerSpec, place: &Backing) -> Result<bool> {
        let (Backing::Volume { name, part }, Some(file)) = (place, database::first_file(container)) else {
            return Ok(false);
        };
        let path = join(part, file);
        let found = survey(self.request, name, SurveyQuery::of_paths([path.clone()]), false)?;
        Ok(found.is_some_and(|survey| survey.found.contains_key(&path)))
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
        let Some(consent) = self.findings.missing_consent(new, folder) else { return };
        let (container, name) = (task.slot_name(), volume.as_deref().unwrap_or("VOLUME"));
        let mount = if volume.is_some() { String::new() } else { format!(", and mount VOLUME at {folder}") };
        self.findings.refusals.push(format!(
            "{}, because {container} has no named volume at {folder}, and its database would end with it.\nTo take the \
             data along, stop its clients, run `docker cp -a {container}:{folder}/. - | skep volume import {name} -`\
             {mount}\nTo give it up, {consent}",
            self.findings.outcome(self.spec)
        ));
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
                self.findings.effects.push(format!(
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
            if is_same || is_override || is_free_reader || self.gets_other_files(before.name()) {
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
            // The program would write into its container, or into the image's `VOLUME`, and find that empty.
            let is_last_writer =
                volume_name(mount).is_some() && !volumes.contains(name) && !self.has_other_writer(mount);
            let is_needed = is_last_writer || database::mounts(old).any(|of_database| of_database == mount);
            let unmounted = match successor {
                Some(new) => (format!("no volume, and another path the new, empty volume {new}"), true),
                None if volumes.contains(name) => (
                    "no volume, since its volume moves to another path, and files there end with their task".to_owned(),
                    is_needed || (!self.has_other_writer(mount) && self.is_move_unannounced(old, new, name)),
                ),
                None => ("no volume".to_owned(), is_needed),
            };
            self.part(&format!("{path} of {service}"), name, &place, [&before, &after], unmounted);
        }
        Ok(())
    }

    /// Whether a volume gets a path that it has never had, while nothing else tells the program of it, as by a typo.
    /// A service without a stack has no file, and Docker's `--mount-rm` with `--mount-add` says what its user means.
    fn is_move_unannounced(&self, old: &ContainerSpec, new: &ContainerSpec, volume: &str) -> bool {
        let has_path = |earlier: &Mount| {
            earlier.source == volume && new.mounts.iter().any(|it| it.source == volume && it.target == earlier.target)
        };
        let is_same_program = *old == ContainerSpec { mounts: old.mounts.clone(), ..new.clone() };
        let past = self.swarm.past(self.spec).into_iter().flat_map(|past| past.task.mounts());
        stack_of(self.spec).is_some() && is_same_program && !past.chain(&old.mounts).any(has_path)
    }

    /// Whether a part of a volume has more than the project's files. Without an answer it may.
    fn has_data(&self, container: &ContainerSpec, volume: &str, part: &str) -> Result<bool> {
        let query = SurveyQuery::of_paths([part.to_owned()]);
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

    /// Whether `copy` was made from `source` while a writer ran, or before the service last ran.
    fn is_stale_copy(&self, copy: &str, source: &str) -> bool {
        let view = self.request.view;
        let origin = view.get::<Volume>(copy).and_then(|volume| volume.status.copy_of.as_ref());
        let Some(origin) = origin.filter(|origin| origin.volume == source) else { return false };
        let service = view.service_named(&self.spec.name);
        let mut tasks = service.into_iter().flat_map(|service| view.tasks_of_service(&service.id));
        origin.whole_at.is_none_or(|at| tasks.any(|task| task.ran_since.is_some_and(|since| since > at)))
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
            Backing::Volume { name: new, .. } if self.swarm.has_had(self.spec, new) => {
                (format!("other data, in the volume {new}"), true)
            }
            Backing::Volume { name: new, .. } if self.is_stale_copy(new, name) => {
                (format!("the volume {new}, a copy that lacks the later writes"), true)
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
            matches!(after, Backing::Volume { name, .. } if exists(view, name) && self.swarm.has_had(self.spec, name));
        let needs_consent = if self.starts_anew { is_outdated } else { needs_consent };
        if let Backing::Volume { name: new, .. } = after {
            self.findings.named.insert(new.clone());
        }
        let (true, Some(consent)) = (needs_consent, self.findings.missing_consent(self.spec, name)) else {
            self.findings.effects.push(format!("{subject} gets {gets}. Its data stays in {place}."));
            return;
        };
        let outcome = self.findings.outcome(self.spec);
        let mut text = format!("{outcome}, because {subject} would get {gets}. Its data is in {place}.");
        if let (Backing::Volume { part, .. }, Backing::Volume { name: new, part: new_part }) = (before, after)
            && is_same_part(part, new_part)
            && (!exists(view, new) || self.is_stale_copy(new, name))
        {
            let flag = if exists(view, new) { format!(" --give-up {new}") } else { String::new() };
            text += &format!("\nTo take the data along, stop its writers and run: skep volume copy {name} {new}{flag}");
        }
        if let Backing::HostFolder(folder) = before {
            text += &format!("\nTo keep the data, mount {folder} by that absolute path.");
        }
        self.findings.refusals.push(text + &format!("\nTo go on without it, and keep it where it is, {consent}"));
    }
}
