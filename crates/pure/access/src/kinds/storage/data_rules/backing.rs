//! Finds the storage behind a path in a container, such as a volume or a folder of the host.

use skep_model::containers::shipped::join;
use skep_model::data::seed::SINGLE_FILE;
use skep_model::data::volume::Volume;
use skep_model::data::volume::claims::{ORDINAL, VolumeClaim};
use skep_model::data::volume::history::DataHistory;
use skep_model::data::volume::mounts::{FOLDER_LABEL, host_path, is_within};
use skep_model::kubernetes::pod_setup::Medium;
use skep_model::path::clean;
use skep_model::services::task::{ContainerSpec, Mount, MountKind, TaskSpec};
use skep_store::View;

use crate::kinds::storage::volume_facts::describe;

/// The storage behind a path in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Backing {
    /// A volume with a name for each slot stands here with that of the first.
    Volume {
        name: String,
        part: String,
    },
    HostFolder(String),
    ShippedFiles,
    /// A volume that ends with its task.
    Anonymous,
    Memory,
    /// The image.
    Nothing,
}

impl Backing {
    /// Whether the files outlive the task.
    pub(super) fn is_lasting(&self) -> bool {
        matches!(self, Self::Volume { .. } | Self::HostFolder(_))
    }

    /// The volume's name or the folder's path. Empty for other storage.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Volume { name, .. } | Self::HostFolder(name) => name,
            Self::ShippedFiles | Self::Anonymous | Self::Memory | Self::Nothing => "",
        }
    }

    /// Names lasting storage in a sentence.
    pub(super) fn described(&self, view: &View) -> String {
        match self {
            Self::HostFolder(folder) => format!("the host's folder {folder}"),
            _ => describe(view, self.name()),
        }
    }
}

/// Whether a folder of the host has a home, or the service's only task has run with it.
pub(super) fn is_guarded_folder(view: &View, service: &str, path: &str) -> bool {
    if view.get::<DataHistory>(service).is_some_and(|written| written.spec.nodes.contains_key(path)) {
        return true;
    }
    let homed = view.all::<Volume>().filter(|volume| volume.status.home.node().is_some());
    homed.filter_map(|volume| volume.spec.labels.get(FOLDER_LABEL)).any(|folder| is_within(path, folder))
}

pub(super) fn volume_name(mount: &Mount) -> Option<String> {
    (mount.kind == MountKind::Volume && host_path(mount).is_none()).then(|| mount.source.replace(ORDINAL, "1"))
}

pub(in crate::kinds) fn subpath(mount: &Mount) -> &str {
    mount.volume.as_ref().map_or("", |volume| &volume.subpath)
}

/// The mount of a single file has its subpath only if it has no seed.
pub(in crate::kinds) fn is_same_part(one: &str, other: &str) -> bool {
    one == other || matches!((one, other), ("", SINGLE_FILE) | (SINGLE_FILE, ""))
}

/// Gives a pod's containers the mounts that a Docker service would have for the same storage: claims are bound, a
/// `subPath` is part of its mount, and an `emptyDir` is an anonymous volume.
pub(super) fn with_plain_mounts(view: &View, template: &TaskSpec) -> TaskSpec {
    let mut plain = template.clone();
    let Some(setup) = template.setup() else { return plain };
    for ((_, container), own) in plain.containers_mut().zip(&setup.containers) {
        for mount in &mut container.mounts {
            if let Some(volume) = template.claimed_volume(mount, Some(1)) {
                mount.source = volume;
                if let Some(claim) = view.get::<VolumeClaim>(&mount.source) {
                    claim.spec.bind(mount);
                }
            }
            match (own.subpaths.get(&mount.target), &mut mount.volume) {
                (Some(part), Some(volume)) => volume.subpath.clone_from(part),
                (Some(part), None) => mount.source = join(&mount.source, part),
                (None, _) => {}
            }
        }
        container.mounts.extend(own.folder_mounts.iter().map(|mounted| {
            let medium = setup.folders.get(mounted.folder).map(|folder| folder.medium);
            let is_in_memory = matches!(medium, Some(Medium::Memory { .. }));
            let kind = if is_in_memory { MountKind::Tmpfs } else { MountKind::Volume };
            let read_only = mounted.is_read_only || medium == Some(Medium::Projected);
            Mount { kind, target: mounted.target.clone(), read_only, ..Mount::default() }
        }));
    }
    plain
}

pub(super) fn paths_in_memory(container: &ContainerSpec) -> impl Iterator<Item = &String> {
    let mounts = container.mounts.iter().filter(|mount| mount.kind == MountKind::Tmpfs);
    mounts.map(|mount| &mount.target).chain(container.extras.iter().flat_map(|extras| extras.tmpfs.keys()))
}

pub(super) fn targets(container: &ContainerSpec) -> impl Iterator<Item = String> {
    let shipped = container.shipped.iter().map(|files| &files.target);
    let mounted = container.mounts.iter().map(|mount| &mount.target);
    mounted.chain(shipped).chain(paths_in_memory(container)).map(|target| clean(target))
}

/// Returns the storage behind a path, and the innermost mount that has the path.
pub(super) fn backing<'a>(container: &'a ContainerSpec, path: &str) -> (Backing, Option<&'a Mount>) {
    let Some(target) = targets(container).filter(|target| is_within(path, target)).max_by_key(String::len) else {
        let mut of_image = container.extras.iter().flat_map(|extras| &extras.image_volumes);
        return (if of_image.any(|volume| volume == path) { Backing::Anonymous } else { Backing::Nothing }, None);
    };
    if paths_in_memory(container).any(|path| clean(path) == target) {
        return (Backing::Memory, None);
    }
    let Some(mount) = container.mounts.iter().find(|mount| clean(&mount.target) == target) else {
        return (Backing::ShippedFiles, None);
    };
    let rest = path[target.len()..].trim_start_matches('/');
    let backing = match (volume_name(mount), host_path(mount)) {
        (Some(name), _) if name.is_empty() => Backing::Anonymous,
        (Some(name), _) => {
            Backing::Volume { name, part: clean(&format!("/{}/{rest}", subpath(mount)))[1..].to_owned() }
        }
        (None, Some(folder)) => Backing::HostFolder(clean(&join(folder, rest))),
        (None, None) => Backing::Nothing,
    };
    (backing, Some(mount))
}
