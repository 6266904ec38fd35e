//! Warns when a deploy creates an empty volume although the user may have meant to use existing data. An example of
//! such data is a volume of the same stack that is no longer mounted.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::STACK_LABEL;
use skep_model::data::volume::claims::ORDINAL;
use skep_model::data::volume::mounts::FOLDER_LABEL;
use skep_model::data::volume::writers::Program;
use skep_model::data::volume::{HostVolumes, Volume};
use skep_model::deploys::stack::plan::DataPlan;
use skep_model::deploys::stack::project::StackProject;
use skep_model::deploys::stack::{Content, Revision, Stack};
use skep_model::services::service::ServiceSpec;
use skep_store::View;

use super::backing::volume_name;
use super::comparison::Comparison;
use super::findings::Findings;
use crate::kinds::storage::volume_facts::{describe, exists, list};

fn volumes_of(content: &Content) -> BTreeSet<String> {
    content.services.values().flat_map(|entry| entry.spec.task.mounts()).filter_map(volume_name).collect()
}

/// Names the volumes that start empty if there is data that may be meant: a volume of this stack that is no longer
/// mounted, one that differs only in the stack's name, or one on the client's machine.
pub(super) fn name(
    swarm: &Comparison<'_>,
    revision: &Revision,
    project: Option<&StackProject>,
    plan: &DataPlan,
    findings: &mut Findings<'_>,
) {
    let (view, stack, content) = (swarm.view, revision.stack.as_str(), &revision.content);
    let mounted = volumes_of(content);
    let new = Vec::from_iter(
        mounted.iter().filter(|name| !name.is_empty() && !exists(view, name) && !findings.named.contains(*name)),
    );
    if new.is_empty() {
        return;
    }
    for name in new.iter().filter(|name| has_copy_set_aside(view, name)) {
        findings
            .effects
            .push(format!("The earlier data of {name} is set aside: `skep volume undo {name}` brings it back."));
    }
    let live = view.services_of(stack).flat_map(|service| service.spec.task.mounts());
    let live = BTreeSet::from_iter(live.filter_map(volume_name));
    let (is_new_stack, earlier) = (view.services_of(stack).next().is_none(), swarm.past_volumes(stack));
    let is_namesake = |old: &str, new: &str| {
        let other = new.strip_prefix(stack).filter(|key| key.starts_with('_')).and_then(|key| old.strip_suffix(key));
        // No stack's name has a dot, but the volumes for its folders do.
        other.is_some_and(|other| !other.contains('.') && may_be_same_project(view, other, stack, content, project))
    };
    let of_twins = if is_new_stack { volumes_of_twins(view, stack, content, project, &new) } else { BTreeSet::new() };
    let (mut left, mut namesakes) = (BTreeSet::new(), BTreeSet::new());
    for (name, found) in view.all::<HostVolumes>().flat_map(|report| &report.spec.volumes) {
        let is_marker = view.get::<Volume>(name).is_some_and(|old| old.spec.labels.contains_key(FOLDER_LABEL));
        let is_named = mounted.contains(name) || findings.named.contains(name);
        if is_marker || is_named || found.is_empty || !exists(view, name) {
            continue;
        }
        if live.contains(name) || earlier.contains(name) || (is_new_stack && found.stack == stack) {
            left.insert(describe(view, name));
        } else if view.as_preview(&found.stack).is_none()
            && (of_twins.contains(name) || (is_new_stack && new.iter().any(|new| is_namesake(name, new))))
        {
            namesakes.insert(describe(view, name));
        }
    }
    // A project with data has run on the client, and Compose keeps its named volumes there.
    let has_run_locally = !plan.imports.is_empty();
    if left.is_empty() && namesakes.is_empty() && !has_run_locally {
        return;
    }
    let mut starts = BTreeMap::<Start, Vec<String>>::new();
    for name in new {
        starts.entry(Start::of(content, plan, name)).or_default().push(name.clone());
    }
    if left.is_empty() && namesakes.is_empty() {
        starts.retain(|start, _| matches!(start, Start::Empty | Start::AsLeftByCompose));
    }
    let named_volume = starts.get(&Start::Empty).and_then(|names| names.first()).cloned();
    for (start, names) in starts {
        findings.effects.push(format!("These volumes are new, and start {}: {}.", start.words(), list(names)));
    }
    if let Some(name) = named_volume.filter(|_| has_run_locally) {
        findings.effects.push(format!(
            "Volumes of `docker compose up` on a machine outside the swarm do not come along. To bring one: `docker \
             run --rm -v {name}:/v busybox tar -C /v -c . >data.tar` there, then `skep volume import {name} data.tar \
             --give-up {name}`."
        ));
    }
    if !left.is_empty() {
        findings.effects.push(format!("The earlier data stays in {}; `skep volume copy` copies it.", list(left)));
    }
    if !namesakes.is_empty() {
        let places = list(namesakes);
        findings
            .effects
            .push(format!("If this stack had another name, its data stays in {places}; `skep volume copy` copies it."));
    }
}

fn has_copy_set_aside(view: &View, volume: &str) -> bool {
    view.all::<HostVolumes>().any(|report| report.spec.set_aside_of(volume).next().is_some())
}

/// The volumes that the same services of another stack have where this one has `new` ones. A Compose file that moves
/// to another folder gives its stack and its paths other names.
fn volumes_of_twins(
    view: &View,
    stack: &str,
    content: &Content,
    project: Option<&StackProject>,
    new: &[&String],
) -> BTreeSet<String> {
    let mut volumes = BTreeSet::new();
    for service in view.services() {
        let Some(other) = service.spec.labels.get(STACK_LABEL) else { continue };
        let twin = service.spec.name.strip_prefix(other).and_then(|key| content.services.get(&format!("{stack}{key}")));
        let Some(twin) = twin.filter(|_| may_be_same_project(view, other, stack, content, project)) else { continue };
        for mount in twin.spec.task.mounts().filter(|mount| volume_name(mount).is_some_and(|name| new.contains(&&name)))
        {
            volumes.extend(service.spec.task.mounts().filter(|old| old.target == mount.target).filter_map(volume_name));
        }
    }
    volumes
}

/// The content with which a new volume begins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Start {
    Empty,
    AsLeftByCompose,
    Shipped,
    Imported,
}

impl Start {
    fn of(content: &Content, plan: &DataPlan, name: &str) -> Self {
        if plan.imports.iter().any(|import| import.volume == name) {
            return Self::Imported;
        }
        let mut start = Self::Empty;
        for container in content.services.values().flat_map(|entry| entry.spec.task.containers()) {
            for mount in container.mounts.iter().filter(|mount| volume_name(mount).is_some_and(|own| own == name)) {
                if container.shipped.iter().any(|files| files.target == mount.target) {
                    return Self::Shipped;
                }
                // Only the volumes that Compose leaves anonymous get a name for each slot.
                if mount.source.contains(ORDINAL) {
                    start = Self::AsLeftByCompose;
                }
            }
        }
        start
    }

    fn words(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::AsLeftByCompose => "empty, unless Compose has left their data on a node",
            Self::Shipped => "with the project's files",
            Self::Imported => "with the local data",
        }
    }
}

/// Whether another stack is gone, or has the services that the new one has, with the same programs.
///
/// A second stack of a known project is meant, as for staging: the client refuses one whose name it has only guessed.
fn may_be_same_project(
    view: &View,
    other: &str,
    stack: &str,
    content: &Content,
    project: Option<&StackProject>,
) -> bool {
    let known = view.get::<StackProject>(other).filter(|_| view.get::<Stack>(other).is_some());
    if project.zip(known).is_some_and(|(project, known)| project.is(known.spec, &|_| true)) {
        return false;
    }
    let program = |spec: &ServiceSpec| Program::new(&spec.task.container.image, &[], &[]).image;
    let count = view.services_of(other).count();
    (count == 0 || count == content.services.len())
        && view.services_of(other).all(|service| {
            let key = service.spec.name.strip_prefix(other);
            let Some(twin) = key.and_then(|key| content.services.get(&format!("{stack}{key}"))) else { return false };
            let (old, new) = (program(&service.spec), program(&twin.spec));
            // A built image has the stack's name in its own.
            old == new || old.replace(other, stack) == new
        })
}
