//! Finds the paths in containers that a new revision would part from their data, and the volumes that start empty
//! while the swarm has data that may be meant.

use std::collections::BTreeSet;

use skep_model::path::clean;
use skep_model::seed::SurveyQuery;
use skep_model::service::ServiceSpec;
use skep_model::shipped::{is_in, is_in_any, join};
use skep_model::stack::Content;
use skep_model::stack::plan::DataPlan;
use skep_model::task::{ContainerSpec, Mount, MountKind};
use skep_model::volume::claims::ORDINAL;
use skep_model::volume::mounts::{FOLDER_LABEL, host_path, is_within};
use skep_model::volume::{HostVolumes, Volume};
use skep_store::View;

use super::files::{is_same_part, subpath};
use super::swarm::{describe, exists, home, list, survey};
use crate::denied::{Denied, Result};
use crate::intent::Consent;
use crate::kinds::stacks::present::Present;
use crate::request::Request;

/// The storage behind a path in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Backing {
    /// A volume with a name for each slot stands here with that of the first.
    Volume {
        name: String,
        part: String,
    },
    HostFolder(String),
    ShippedFiles,
    /// The image, or memory.
    Nothing,
}

struct Check<'a> {
    request: &'a Request<'a>,
    present: &'a Present<'a>,
    consent: &'a Consent,
    changes: Vec<String>,
    refusals: Vec<String>,
    /// The volumes and folders that a sentence names already.
    named: BTreeSet<String>,
}

/// Adds to the plan what goes out of use and what starts empty, or refuses the revision.
pub(in crate::kinds::stacks) fn check_mounts(
    request: &Request<'_>,
    present: &Present<'_>,
    consent: &Consent,
    content: &Content,
    plan: &mut DataPlan,
) -> Result<()> {
    let mut check =
        Check { request, present, consent, changes: Vec::new(), refusals: Vec::new(), named: BTreeSet::new() };
    for (service, entry) in &content.services {
        let Some(old) = predecessor(present, content, &entry.spec) else { continue };
        for (name, new) in entry.spec.task.clone().containers_mut() {
            old.task.container_named(name).map_or(Ok(()), |old| check.container(service, old, new))?;
        }
    }
    if !check.refusals.is_empty() {
        return Err(Denied::BadRequest(check.refusals.join("\n\n")));
    }
    for name in consent.leave_data.iter().filter(|name| !check.named.contains(*name)) {
        check.changes.push(format!("--leave-data {name} has no effect: no path loses that data."));
    }
    check.new_volumes(content, plan);
    plan.changes.splice(0..0, check.changes);
    Ok(())
}

/// Returns the live service of this name, or else the only one with the same image that the revision removes: the
/// service was renamed, and with it the volumes that are named after it.
fn predecessor<'a>(present: &Present<'a>, content: &Content, spec: &ServiceSpec) -> Option<&'a ServiceSpec> {
    present.live_spec(&spec.name).or_else(|| {
        let live = present.live.values().map(|service| &service.spec);
        let removed = live.filter(|old| !content.services.contains_key(&old.name));
        let mut alike = removed.filter(|old| old.task.container.image == spec.task.container.image);
        alike.next().filter(|_| alike.next().is_none())
    })
}

fn volume_name(mount: &Mount) -> Option<String> {
    (mount.kind == MountKind::Volume && host_path(mount).is_none()).then(|| mount.source.replace(ORDINAL, "1"))
}

fn volumes_of(content: &Content) -> BTreeSet<String> {
    content.services.values().flat_map(|entry| entry.spec.task.mounts()).filter_map(volume_name).collect()
}

fn targets(container: &ContainerSpec) -> impl Iterator<Item = String> {
    let shipped = container.shipped.iter().map(|files| &files.target);
    container.mounts.iter().map(|mount| &mount.target).chain(shipped).map(|target| clean(target))
}

/// Returns the storage behind a path, and the innermost mount that has the path.
fn backing<'a>(container: &'a ContainerSpec, path: &str) -> (Backing, Option<&'a Mount>) {
    let Some(target) = targets(container).filter(|target| is_within(path, target)).max_by_key(String::len) else {
        return (Backing::Nothing, None);
    };
    let Some(mount) = container.mounts.iter().find(|mount| clean(&mount.target) == target) else {
        return (Backing::ShippedFiles, None);
    };
    let rest = path[target.len()..].trim_start_matches('/');
    let backing = match (volume_name(mount), host_path(mount)) {
        (Some(name), _) => {
            Backing::Volume { name, part: clean(&format!("/{}/{rest}", subpath(mount)))[1..].to_owned() }
        }
        (None, Some(folder)) => Backing::HostFolder(clean(&join(folder, rest))),
        (None, None) => Backing::Nothing,
    };
    (backing, Some(mount))
}

fn is_homed_folder(view: &View, path: &str) -> bool {
    let homed = view.all::<Volume>().filter(|volume| volume.status.home.node().is_some());
    homed.filter_map(|volume| volume.spec.labels.get(FOLDER_LABEL)).any(|folder| is_within(path, folder))
}

impl Check<'_> {
    fn container(&mut self, service: &str, old: &ContainerSpec, new: &ContainerSpec) -> Result<()> {
        if old.mounts == new.mounts {
            return Ok(());
        }
        for path in BTreeSet::from_iter(targets(old).chain(targets(new))) {
            let (before, Some(mount)) = backing(old, &path) else { continue };
            let (after, new_mount) = backing(new, &path);
            let is_same = match (&before, &after) {
                (Backing::Volume { name, part }, Backing::Volume { name: new_name, part: new_part }) => {
                    name == new_name && is_same_part(part, new_part)
                }
                _ => before == after,
            };
            let is_inner = clean(&mount.target) != path;
            // A read-only file over a part of a volume is the usual way to override a setting.
            let is_override = is_inner && new_mount.is_none_or(|mount| mount.read_only);
            if is_same || is_override || mount.read_only {
                continue;
            }
            let view = self.request.view;
            let (name, place) = match &before {
                Backing::Volume { name, part } if self.has_data(old, name, part)? => (name, describe(view, name)),
                Backing::HostFolder(folder) if !is_inner && is_homed_folder(view, folder) => {
                    (folder, format!("the host's folder {folder}"))
                }
                _ => continue,
            };
            self.part(&format!("{path} of {service}"), name, &place, &before, &after);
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

    /// Notes that `subject` loses the data `name`, which is in `place`.
    fn part(&mut self, subject: &str, name: &str, place: &str, before: &Backing, after: &Backing) {
        let view = self.request.view;
        let was_in_use = |volume: &String| {
            view.good_revisions(self.present.name).iter().any(|old| volumes_of(&old.content).contains(volume))
        };
        let (gets, needs_consent) = match after {
            Backing::Volume { name: new, .. } if new == name => ("another folder of its volume".to_owned(), true),
            Backing::Volume { name: new, .. } if !exists(view, new) => (format!("the new, empty volume {new}"), true),
            Backing::Volume { name: new, .. } if was_in_use(new) => (format!("other data, in the volume {new}"), true),
            // Somebody has filled it for this purpose.
            Backing::Volume { name: new, .. } => (describe(view, new), false),
            Backing::HostFolder(folder) => (format!("the host's folder {folder}, which may be empty"), true),
            Backing::ShippedFiles => ("a read-only copy of the project's files".to_owned(), true),
            Backing::Nothing => ("no volume".to_owned(), false),
        };
        self.named.insert(name.to_owned());
        if let Backing::Volume { name: new, .. } = after {
            self.named.insert(new.clone());
        }
        if !needs_consent || self.consent.leave_data.iter().any(|left| left == name) {
            self.changes.push(format!("{subject} gets {gets}. Its data stays in {place}."));
            return;
        }
        let mut text = format!("nothing was deployed, because {subject} would get {gets}. Its data is in {place}.");
        if let (Backing::Volume { part, .. }, Backing::Volume { name: new, part: new_part }) = (before, after)
            && is_same_part(part, new_part)
            && !exists(view, new)
        {
            text += &format!("\nTo take the data along, stop its writers and run: skep volume copy {name} {new}");
        }
        self.refusals.push(text + &format!("\nTo go on without it, and keep it where it is, add: --leave-data {name}"));
    }

    /// Names the volumes that start empty if the swarm has data that may be meant: a volume of this stack that is no
    /// longer mounted, or one that differs only in the stack's name.
    fn new_volumes(&mut self, content: &Content, plan: &DataPlan) {
        let (view, stack) = (self.request.view, self.present.name);
        let mounted = volumes_of(content);
        let new = Vec::from_iter(mounted.iter().filter(|name| !exists(view, name) && !self.named.contains(*name)));
        if new.is_empty() {
            return;
        }
        let live = self.present.live.values().flat_map(|service| service.spec.task.mounts());
        let live = BTreeSet::from_iter(live.filter_map(volume_name));
        let is_new_stack = self.present.live.is_empty();
        let is_namesake = |old: &str, new: &str| {
            let other =
                new.strip_prefix(stack).filter(|key| key.starts_with('_')).and_then(|key| old.strip_suffix(key));
            other.is_some_and(|other| may_be_same_project(view, other, stack, content))
        };
        let mut meant = BTreeSet::new();
        for (name, found) in view.all::<HostVolumes>().flat_map(|report| &report.spec.volumes) {
            let is_left = live.contains(name) || (is_new_stack && found.stack == stack);
            let is_meant = is_left || (is_new_stack && new.iter().any(|new| is_namesake(name, new)));
            let is_marker = view.get::<Volume>(name).is_some_and(|old| old.spec.labels.contains_key(FOLDER_LABEL));
            if is_meant && !is_marker && exists(view, name) && !mounted.contains(name) && !self.named.contains(name) {
                meant.insert(describe(view, name));
            }
        }
        if meant.is_empty() {
            return;
        }
        let (imported, empty): (Vec<String>, Vec<String>) =
            new.into_iter().cloned().partition(|name| plan.imports.iter().any(|import| import.volume == *name));
        for (names, state) in [(empty, "empty"), (imported, "with the local data")] {
            if !names.is_empty() {
                self.changes.push(format!("These volumes are new, and start {state}: {}.", list(names)));
            }
        }
        self.changes.push(format!("The earlier data stays in {}; `skep volume copy` copies it.", list(meant)));
    }
}

/// Whether another stack is gone, or has only services that the new one has, too.
fn may_be_same_project(view: &View, other: &str, stack: &str, content: &Content) -> bool {
    view.services_of(other).all(|service| {
        let key = service.spec.name.strip_prefix(other);
        key.is_some_and(|key| content.services.contains_key(&format!("{stack}{key}")))
    })
}
