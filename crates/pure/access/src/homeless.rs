//! Finds the data that backups cannot include, such as anonymous volumes and some bind mounts.
//!
//! Backups cover only data that has a *home*. The home is the node on which the data is, according to the swarm's
//! records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::data::backup::LOADER_LABEL;
use skep_model::data::backup::policy::SCHEDULE_LABEL;
use skep_model::data::volume::mounts::{FOLDER_LABEL, FOLDERS_LABEL};
use skep_model::data::volume::{HostVolumes, LocalVolume, Volume};
use skep_model::monitoring::overview::DataKind;
use skep_model::services::service::ServiceSpec;
use skep_model::services::storage::{data_folder, is_within};
use skep_model::services::task::Task;
use skep_model::{Labels, STACK_LABEL};
use skep_store::View;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HomelessData {
    /// A volume's name, or a path.
    pub name: String,
    /// `volume` or `folder`.
    pub kind: DataKind,
    pub stack: String,
    pub hosts: BTreeSet<String>,
    /// True if a service writes to it on a host's own disk, and no label says that it needs no backup.
    pub is_of_service: bool,
    /// The reason, and what to do.
    pub advice: String,
}

pub fn data_without_home(view: &View) -> Vec<HomelessData> {
    let homed = BTreeSet::from_iter(
        view.all::<Volume>()
            .filter_map(|volume| Some((volume.status.home.node()?, volume.spec.labels.get(FOLDER_LABEL)?))),
    );
    let mut found: BTreeMap<String, HomelessData> = BTreeMap::new();
    let mut mounted = BTreeSet::new();
    let mut excused = BTreeSet::new();
    let is_off = |labels: &Labels| labels.get(SCHEDULE_LABEL).is_some_and(|value| value == "off");
    let lasting = view.services().filter(|service| view.one_off_run(&service.id).is_none());
    for service in lasting.filter(|service| !service.spec.labels.contains_key(LOADER_LABEL)) {
        let spec = &service.spec;
        for mount in spec.task.mounts() {
            let is_excused = is_off(&spec.labels) || mount.volume.as_ref().is_some_and(|it| is_off(&it.labels));
            if is_excused || data_folder(mount).is_some() { &mut excused } else { &mut mounted }.insert(&mount.source);
        }
        let is_recent = |task: &&Arc<Task>| task.is_live() || spec.mode.is_job() || view.is_scheduled(spec);
        for task in view.tasks_of_service(&service.id).filter(is_recent).filter(|_| !is_off(&spec.labels)) {
            let Some(node) = task.node_id.as_ref().and_then(|node| view.node(node)) else { continue };
            let has_home = |path: &str| homed.iter().any(|(home, folder)| **home == node.id && is_within(path, folder));
            for mut data in of_task(spec, task).filter(|data| !has_home(&data.name)) {
                data.stack = spec.labels.get(STACK_LABEL).cloned().unwrap_or_default();
                found.entry(data.name.clone()).or_insert(data).hosts.insert(node.description.hostname.clone());
            }
        }
    }
    let saved = BTreeSet::from_iter(crate::plain_copies(view).into_values().map(|copy| (copy.node, copy.volume)));
    for node in view.nodes() {
        let volumes = view.get::<HostVolumes>(node.id.as_str()).into_iter().flat_map(|report| &report.spec.volumes);
        for (name, local) in volumes.filter(|(name, local)| !local.is_empty && !excused.contains(name)) {
            let home = view.get::<Volume>(name).and_then(|volume| volume.status.home.node());
            if home != Some(&node.id) && local.marker.is_none() && !saved.contains(&(node.id.clone(), name.clone())) {
                let data = of_host(name, local, home.is_some(), mounted.contains(name));
                found.entry(name.clone()).or_insert(data).hosts.insert(node.description.hostname.clone());
            }
        }
    }
    found.into_values().collect()
}

/// The task's folders of the host, and its anonymous volumes.
fn of_task<'a>(spec: &'a ServiceSpec, task: &'a Task) -> impl Iterator<Item = HomelessData> {
    let service = &spec.name;
    let folders = task.spec.mounts().filter_map(move |mount| {
        let name = data_folder(mount)?;
        let advice = match mount.read_only {
            true => format!("{service} only reads it. Put it into the project's folder, or back it up yourself."),
            false => format!("It has no home. The label {FOLDERS_LABEL}={name} on {service} gives it one."),
        };
        Some(HomelessData {
            name,
            kind: DataKind::Folder,
            is_of_service: !mount.read_only,
            advice,
            ..HomelessData::default()
        })
    });
    let anonymous = task.anonymous_data();
    folders.chain(anonymous.map(move |path| HomelessData {
        name: format!("{service}:{path}"),
        kind: DataKind::Volume,
        advice: "It is anonymous, and ends with its task. Mount a named volume there.".to_owned(),
        ..HomelessData::default()
    }))
}

fn of_host(name: &str, local: &LocalVolume, has_home: bool, is_mounted: bool) -> HomelessData {
    let advice = match () {
        // It lacks nothing but a target.
        () if local.plain.is_some() => "",
        () if has_home => "It is a further copy. Only the one on the volume's home is backed up.",
        () if local.is_homeless => "It has a driver, options or a copy on each node. Back it up yourself.",
        () if is_mounted => {
            "Each node has its own copy, so it has no home. A replicated service gives it one with a volume for each \
             replica, or with the label skep.volume.replicas=together; a global service cannot."
        }
        () => "No service writes to it, and only the volumes of services are backed up.",
    };
    let is_of_service = is_mounted && !has_home && !local.is_homeless;
    HomelessData {
        name: name.to_owned(),
        kind: DataKind::Volume,
        stack: local.stack.clone(),
        is_of_service,
        advice: advice.to_owned(),
        ..HomelessData::default()
    }
}
