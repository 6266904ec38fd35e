//! Adds the service labels that keep tasks on the node with their data, because a Compose file assumes a single host.
//!
//! Even without these labels, a service runs on the node that holds its named volumes. With the labels, all replicas of
//! the service stay on that node, and a bind-mounted folder also ties the service to the node that holds the folder.
//! See [`skep_model::data::volume::mounts`].

use std::collections::{BTreeMap, BTreeSet};

use skep_compose::Node;
use skep_model::data::volume::database;
use skep_model::data::volume::mounts::{
    FOLDERS_LABEL, REPLICAS_LABEL, SCOPE_LABEL, follows_homes, host_path, is_homeless, is_node_scoped,
};
use skep_model::deploys::stack::request::ServiceRequest;
use skep_model::path::clean;
use skep_model::services::service::{Mode, ServiceSpec};
use skep_model::services::storage::data_folder;
use skep_model::services::task::{Mount, MountKind};

use crate::input::{Input, Service};
use crate::values::string;

pub(crate) fn assign(input: &Input<'_>, services: &mut [Service<'_>]) {
    keep_replicas_together(input, services);
    give_folders_homes(input, services);
}

fn mounts<'a>(service: &'a Service<'_>) -> &'a [Mount] {
    &service.requested.spec.task.container.mounts
}

/// Returns the item of `volumes` that a mount comes from, or else the service.
fn place<'a>(service: &Service<'a>, mount: &Mount) -> &'a Node {
    let mut items = service.node.list("volumes").iter();
    items.find(|item| clean(&string(item, "target")) == clean(&mount.target)).unwrap_or(service.node)
}

fn shown_target<'a>(item: &Node, mount: &'a Mount) -> &'a str {
    if item.get("target").is_some_and(|target| !target.is_private) { &mount.target } else { "this path" }
}

/// Whether all tasks that have this mount mean the same volume, and it is a folder of the engine.
fn is_common_volume(mount: &Mount) -> bool {
    let is_elsewhere = mount.volume.as_ref().is_some_and(|volume| match &volume.driver {
        Some((driver, options)) => is_homeless(driver, options, &volume.labels),
        None => is_node_scoped(&volume.labels),
    });
    mount.kind == MountKind::Volume && !mount.source.contains("{{") && !is_elsewhere
}

fn replicas(spec: &ServiceSpec) -> u64 {
    match spec.mode {
        Mode::Replicated { replicas } | Mode::ReplicatedJob { total_completions: replicas, .. } => replicas,
        Mode::Global | Mode::GlobalJob => 0,
    }
}

/// Whether the file itself spreads the replicas, so that it cannot mean them to share one disk.
fn is_spread(spec: &ServiceSpec) -> bool {
    spec.task.placement.as_ref().is_some_and(|placement| (1..replicas(spec)).contains(&placement.max_replicas))
}

fn keep_replicas_together(input: &Input<'_>, services: &mut [Service<'_>]) {
    let written = services.iter().flat_map(mounts).filter(|mount| is_common_volume(mount) && !mount.read_only);
    let written: BTreeSet<String> = written.map(|mount| mount.source.clone()).collect();
    for service in services {
        let spec = &service.requested.spec;
        let is_decided = spec.labels.contains_key(REPLICAS_LABEL) || is_node_scoped(&spec.labels);
        let shared = mounts(service).iter().find(|mount| is_common_volume(mount) && written.contains(&mount.source));
        let Some(mount) = shared.filter(|_| !is_decided) else { continue };
        let place = place(service, mount);
        let (key, target) = (service.key, shown_target(place, mount));
        if !follows_homes(spec) || is_spread(spec) {
            let remedy = format!("The label {SCOPE_LABEL}=node says that this is meant");
            input
                .warn(place, format!("{key} runs on several nodes, and each has its own volume at {target}. {remedy}"));
        } else if replicas(spec) > 1 && database::mounts(&spec.task.container).next().is_none() {
            let remedy = format!("With the label {REPLICAS_LABEL}=apart each node has its own");
            input.warn(
                place,
                format!("the replicas of {key} share the volume at {target}, so they run on one node. {remedy}"),
            );
            assume_sharing(&mut service.requested);
        }
    }
}

/// Lets the replicas write to the same volumes, as they would on one host, unless the file has decided that itself.
pub(crate) fn assume_sharing(requested: &mut ServiceRequest) {
    if !requested.spec.labels.contains_key(REPLICAS_LABEL) {
        requested.spec.labels.insert(REPLICAS_LABEL.to_owned(), "together".to_owned());
        requested.is_sharing_assumed = true;
    }
}

/// Whether all these services have constraints, and not the same. The members of a cluster use one path on
/// several nodes.
fn are_placed_apart<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> bool {
    let placements = BTreeSet::from_iter(specs.map(|spec| BTreeSet::from_iter(spec.task.constraints())));
    placements.len() > 1 && placements.iter().all(|constraints| !constraints.is_empty())
}

fn give_folders_homes(input: &Input<'_>, services: &mut [Service<'_>]) {
    let folders: BTreeSet<String> =
        services.iter().flat_map(mounts).filter_map(data_folder).filter(|folder| !folder.contains("{{")).collect();
    let mut users_by_folder: BTreeMap<&String, Vec<(usize, &Service<'_>, &Mount)>> = BTreeMap::new();
    for (index, service) in services.iter().enumerate() {
        for mount in mounts(service) {
            let Some(path) = host_path(mount).map(clean) else { continue };
            let mut ends = path.match_indices('/').map(|(slash, _)| slash).chain([path.len()]);
            if let Some(outermost) = ends.find_map(|end| folders.get(&path[..end])) {
                users_by_folder.entry(outermost).or_default().push((index, service, mount));
            }
        }
    }
    let mut homed: Vec<Vec<&str>> = vec![Vec::new(); services.len()];
    for (folder, users) in users_by_folder {
        let is_open =
            |spec: &ServiceSpec| follows_homes(spec) && !is_spread(spec) && !spec.labels.contains_key(FOLDERS_LABEL);
        let open = Vec::from_iter(users.iter().filter(|(_, service, _)| is_open(&service.requested.spec)));
        let Some((_, service, mount)) = open.first() else { continue };
        let is_read_only = users.iter().all(|(.., mount)| mount.read_only);
        // The label cannot hold a comma. Without a home, the leader still sends each task to a node that has the files.
        if is_read_only
            || folder.contains(',')
            || are_placed_apart(open.iter().map(|(_, user, _)| &user.requested.spec))
        {
            continue;
        }
        let place = place(service, mount);
        let subject = format!("the folder that {} has at {}", service.key, shown_target(place, mount));
        input.warn(
            place,
            format!(
                "{subject} is on the node that has its files, or else where it first runs, and its tasks stay there. \
                 The label {SCOPE_LABEL}=node says that all nodes share the folder"
            ),
        );
        for (index, ..) in users
            .iter()
            .filter(|(_, service, _)| follows_homes(&service.requested.spec) && !is_spread(&service.requested.spec))
        {
            homed[*index].push(folder);
        }
    }
    for (service, mut folders) in services.iter_mut().zip(homed).filter(|(_, folders)| !folders.is_empty()) {
        folders.dedup();
        service.requested.spec.labels.entry(FOLDERS_LABEL.to_owned()).or_insert_with(|| folders.join(","));
    }
}
