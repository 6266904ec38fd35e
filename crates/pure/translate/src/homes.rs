//! Keeps tasks with their data, as they are on Compose's one host.
//!
//! A named volume has a home anyway, and its services run there. Labels extend that to the replicas of one service and
//! to folders of the host: see [`skep_model::volume::mounts`].

use std::collections::{BTreeMap, BTreeSet};

use skep_compose::Node;
use skep_model::path::clean;
use skep_model::service::{Mode, ServiceSpec};
use skep_model::storage::is_system_path;
use skep_model::task::{Mount, MountKind};
use skep_model::volume::mounts::{
    FOLDERS_LABEL, REPLICAS_LABEL, SCOPE_LABEL, follows_homes, host_path, is_homeless, is_node_scoped, is_within,
};

use crate::input::{Input, Result, Service};
use crate::values::string;

/// Folders that belong to the host, beside those of [`is_system_path`].
const HOST_FOLDERS: [&str; 4] = ["/usr/share", "/usr/local/bin", "/var/lib/docker", "/tmp/.X11-unix"];
/// The host's own files in /etc. Any other path there that a task writes, such as /etc/letsencrypt, holds its data.
const HOST_SETTINGS: [&str; 16] = [
    "TZ",
    "ca-certificates",
    "docker",
    "group",
    "hostname",
    "hosts",
    "localtime",
    "machine-id",
    "os-release",
    "passwd",
    "pki",
    "resolv.conf",
    "shadow",
    "ssl",
    "systemd",
    "timezone",
];

/// Whether a task keeps data through this mount that the next task needs.
pub(crate) fn writes_data(mount: &Mount) -> bool {
    !mount.read_only && (mount.kind == MountKind::Volume || data_folder(mount).is_some())
}

/// Returns the folder of the host that a mount shows, unless it belongs to the host itself.
fn data_folder(mount: &Mount) -> Option<String> {
    let path = clean(host_path(mount)?);
    let is_data = match path.strip_prefix("/etc/").and_then(|rest| rest.split('/').next()) {
        Some(name) => !mount.read_only && !HOST_SETTINGS.contains(&name),
        None => !is_system_path(&path) && !HOST_FOLDERS.iter().any(|folder| is_within(&path, folder)),
    };
    is_data.then_some(path)
}

pub(crate) fn assign(input: &Input<'_>, services: &mut [Service<'_>]) -> Result<()> {
    keep_replicas_together(input, services);
    give_folders_homes(input, services)
}

fn mounts<'a>(service: &'a Service<'_>) -> &'a [Mount] {
    &service.wish.spec.task.container.mounts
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
        let spec = &service.wish.spec;
        let is_decided = spec.labels.contains_key(REPLICAS_LABEL) || is_node_scoped(&spec.labels);
        let shared = mounts(service).iter().find(|mount| is_common_volume(mount) && written.contains(&mount.source));
        let Some(mount) = shared.filter(|_| !is_decided) else { continue };
        let place = place(service, mount);
        let (key, target) = (service.key, shown_target(place, mount));
        if !follows_homes(spec) || is_spread(spec) {
            let remedy = format!("The label {SCOPE_LABEL}=node says that this is meant");
            input
                .warn(place, format!("{key} runs on several nodes, and each has its own volume at {target}. {remedy}"));
        } else if replicas(spec) > 1 {
            let remedy = format!("With the label {REPLICAS_LABEL}=apart each node has its own");
            input.warn(
                place,
                format!("the replicas of {key} share the volume at {target}, so they run on one node. {remedy}"),
            );
            service.wish.spec.labels.insert(REPLICAS_LABEL.to_owned(), "together".to_owned());
        }
    }
}

fn give_folders_homes(input: &Input<'_>, services: &mut [Service<'_>]) -> Result<()> {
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
        let is_placed = |spec: &ServiceSpec| {
            let has_constraints =
                spec.task.placement.as_ref().is_some_and(|placement| !placement.constraints.is_empty());
            has_constraints || !follows_homes(spec) || is_spread(spec) || spec.labels.contains_key(FOLDERS_LABEL)
        };
        let Some((_, service, mount)) = users.iter().find(|(_, service, _)| !is_placed(&service.wish.spec)) else {
            continue;
        };
        let place = place(service, mount);
        let subject = format!("the folder that {} has at {}", service.key, shown_target(place, mount));
        if users.iter().all(|(.., mount)| mount.read_only) {
            input.warn(
                place,
                format!("{subject} is that of any node. If only one has the files, add a placement constraint"),
            );
            continue;
        }
        if folder.contains(',') {
            return Err(
                input.refuse(place, "a folder with a comma in its path can have no home: add a placement constraint")
            );
        }
        input.warn(
            place,
            format!(
                "{subject} is on the node where it first runs, and its tasks stay there. A placement constraint chooses \
                 the node; the label {SCOPE_LABEL}=node says that all nodes share the folder"
            ),
        );
        for (index, ..) in
            users.iter().filter(|(_, service, _)| follows_homes(&service.wish.spec) && !is_spread(&service.wish.spec))
        {
            homed[*index].push(folder);
        }
    }
    for (service, mut folders) in services.iter_mut().zip(homed).filter(|(_, folders)| !folders.is_empty()) {
        folders.dedup();
        service.wish.spec.labels.entry(FOLDERS_LABEL.to_owned()).or_insert_with(|| folders.join(","));
    }
    Ok(())
}
