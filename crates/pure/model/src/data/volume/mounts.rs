//! Finds out which of a service's mounts use a volume with a *home*. The home is the node that the swarm has recorded
//! as holding the volume's data.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use crate::data::volume_owner::{CONFINED_LABEL, is_plain};
use crate::error::{Invalid, invalid};
use crate::path::clean;
use crate::services::service::{Mode, Service, ServiceSpec};
use crate::services::storage::data_folder;
pub use crate::services::storage::{host_path, is_within};
use crate::services::task::{Mount, MountKind, Task, TaskSpec};
use crate::services::template::{SlotContext, expand};
use crate::{Labels, STACK_LABEL};

/// Label of a service or a volume. With the value `node`, every host keeps its own copy, as with Docker.
pub const SCOPE_LABEL: &str = "skep.volume.scope";
/// Label of a service. With the value `together`, a volume that all replicas use has a home, so they run on one node.
/// With `apart`, each node has its own.
pub const REPLICAS_LABEL: &str = "skep.volume.replicas";
/// Label of a service: `--give-up` for the clients that have no such flag. Commas separate the names.
pub const LEAVE_LABEL: &str = "skep.volume.leave";
/// Label of a service: folders of the host, separated by commas, whose mounts follow a home. An empty *marker volume*
/// stands for each. It has the home, and never moves, because the folder would stay behind.
pub const FOLDERS_LABEL: &str = "skep.volume.folders";
/// Label of a marker volume: the folder that it stands for.
pub const FOLDER_LABEL: &str = "skep.volume.folder";

/// A mount that follows its volume's home.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomedMount {
    /// Name of the volume, with templates filled in.
    pub name: String,
    /// The path in the container. Empty for a folder of which the task mounts only parts.
    pub target: String,
    pub is_written: bool,
    /// True if several replicas use the name, and no label says whether they share the volume. They follow a home that
    /// it has, but a new volume gets none for their sake.
    pub is_common: bool,
    /// The folder of the host that a marker volume stands for. Unlike the label, no user can set it on another volume.
    pub folder: Option<String>,
    /// Labels of the volume, if this mount creates it.
    pub labels: Labels,
}

impl HomedMount {
    /// The mount of the marker volume that stands for a folder of the host.
    pub fn marker(name: String, folder: &str) -> Self {
        Self {
            name,
            target: String::new(),
            is_written: true,
            is_common: false,
            folder: Some(folder.to_owned()),
            labels: [(FOLDER_LABEL.to_owned(), folder.to_owned())].into(),
        }
    }

    /// Whether an operator added the mount, and a volume of `stack` is not that operator's.
    pub fn is_barred_from(&self, stack: &str) -> bool {
        self.labels.contains_key(CONFINED_LABEL) && self.labels.get(STACK_LABEL).is_none_or(|own| own != stack)
    }
}

/// Checks the labels that decide which of a service's mounts follow a home.
pub fn check_scope(spec: &ServiceSpec) -> Result<(), Invalid> {
    if let Some(value) = spec.labels.get(REPLICAS_LABEL).filter(|value| !matches!(value.as_str(), "together" | "apart"))
    {
        return invalid(format!("label {REPLICAS_LABEL}={value}: must be together or apart"));
    }
    if let Some(folder) = labelled_folders(spec).find(|folder| *folder == "/" || clean(folder) != *folder) {
        return invalid(format!("label {FOLDERS_LABEL}: {folder:?} must be an absolute path such as /srv/data"));
    }
    let of_volumes = spec.task.mounts().filter_map(|mount| Some(&mount.volume.as_ref()?.labels));
    let mut values = of_volumes.chain([&spec.labels]).filter_map(|labels| labels.get(SCOPE_LABEL));
    match values.find(|value| !matches!(value.as_str(), "node" | "swarm")) {
        Some(value) => invalid(format!("label {SCOPE_LABEL}={value}: must be swarm or node")),
        None => Ok(()),
    }
}

/// Whether the labels of a service or a volume ask for a copy on every host.
pub fn is_node_scoped(labels: &Labels) -> bool {
    labels.get(SCOPE_LABEL).is_some_and(|scope| scope == "node")
}

/// Whether a volume cannot have a home: its data is not in a folder of the engine, or its label says so.
pub fn is_homeless(driver: &str, options: &BTreeMap<String, String>, labels: &Labels) -> bool {
    !is_plain(driver, options) || is_node_scoped(labels)
}

/// The mounts of named local volumes, unless a label says that every host keeps its own.
fn local_mounts<'a>(spec: &ServiceSpec, template: &'a TaskSpec) -> impl Iterator<Item = &'a Mount> + use<'a> {
    let is_local = |mount: &&Mount| {
        let is_homeless = mount.volume.as_ref().is_some_and(|volume| match &volume.driver {
            Some((driver, options)) => is_homeless(driver, options, &volume.labels),
            None => is_node_scoped(&volume.labels),
        });
        mount.kind == MountKind::Volume && !mount.source.is_empty() && !is_homeless
    };
    let applies = follows_homes(spec);
    template.mounts().filter(move |_| applies).filter(is_local)
}

/// Whether any mount of the service can follow a home.
pub fn follows_homes(spec: &ServiceSpec) -> bool {
    let wants_homes = has_single_copies(spec) || !is_node_scoped(&spec.labels);
    wants_homes && !matches!(spec.mode, Mode::Global | Mode::GlobalJob)
}

/// The claim of a Kubernetes workload has one copy, whatever the labels say.
fn has_single_copies(spec: &ServiceSpec) -> bool {
    spec.task.pod.as_ref().is_some_and(|pod| pod.identity.is_some())
}

fn labelled_folders(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.labels.get(FOLDERS_LABEL).into_iter().flat_map(|folders| folders.split(','))
}

/// The folders in [`FOLDERS_LABEL`] that the service does not mount whole. Their backups reach beyond its mounts.
pub fn wider_folders(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    labelled_folders(spec).filter(|folder| spec.task.mounts().filter_map(host_path).all(|path| clean(path) != *folder))
}

/// The marker volumes of the folders in [`FOLDERS_LABEL`] that a task mounts. Services of one stack share them.
fn folder_markers(spec: &ServiceSpec, template: &TaskSpec) -> Vec<HomedMount> {
    let stack = spec.labels.get(STACK_LABEL);
    let marker = |folder: &str| {
        let is_inside = |mount: &&Mount| host_path(mount).is_some_and(|path| is_within(&clean(path), folder));
        let is_written = template.mounts().filter(is_inside).map(|mount| !mount.read_only).max()?;
        let mut marker = HomedMount::marker(marker_name(stack.unwrap_or(&spec.name), folder), folder);
        marker.labels.extend(stack.map(|stack| (STACK_LABEL.to_owned(), stack.clone())));
        let whole = template.mounts().find(|mount| host_path(mount).is_some_and(|path| clean(path) == folder));
        let own_labels = whole.into_iter().flat_map(|mount| &mount.volume).flat_map(|volume| volume.labels.clone());
        marker.labels.extend(own_labels.filter(|(key, _)| key.starts_with("skep.backup")));
        Some(HomedMount { is_written, target: whole.map(|mount| mount.target.clone()).unwrap_or_default(), ..marker })
    };
    labelled_folders(spec).filter(|_| follows_homes(spec)).filter_map(marker).collect()
}

/// The name of a folder's marker volume, such as `shop_host-srv-data-1f0c99a2`.
pub fn marker_name(stack: &str, folder: &str) -> String {
    const SHOWN_CHARACTERS: usize = 100;
    let letters = folder.chars().take(SHOWN_CHARACTERS);
    let shown: String = letters.map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).collect();
    format!("{stack}_host{shown}-{}", hex::encode(&Sha256::digest(folder)[..4]))
}

/// Whether the service has several replicas, and nothing says that they share a volume that they all use.
fn has_slots_apart(spec: &ServiceSpec) -> bool {
    has_several_slots(spec.mode)
        && !has_single_copies(spec)
        && spec.labels.get(REPLICAS_LABEL).is_none_or(|value| value != "together")
}

/// Whether a label asks for a copy on each node of a volume that several replicas use.
fn wants_slots_apart(spec: &ServiceSpec) -> bool {
    has_slots_apart(spec) && spec.labels.contains_key(REPLICAS_LABEL)
}

pub fn has_several_slots(mode: Mode) -> bool {
    match mode {
        Mode::Replicated { replicas } => replicas > 1,
        Mode::ReplicatedJob { total_completions, .. } => total_completions > 1,
        Mode::Global | Mode::GlobalJob => true,
    }
}

/// Whether a task with this template may have a mount that follows a home. Much cheaper than [`of_task`].
pub fn may_have_homes(spec: &ServiceSpec, template: &TaskSpec) -> bool {
    spec.labels.contains_key(FOLDERS_LABEL)
        || local_mounts(spec, template).any(|mount| !wants_slots_apart(spec) || mount.source.contains("{{"))
}

/// Whether the service's template writes to a volume or a folder that can have a home.
pub fn has_mount_with_home(spec: &ServiceSpec) -> bool {
    written_with_home(spec)
        .any(|mount| !has_slots_apart(spec) || mount.source.contains("{{") || host_path(mount).is_some())
}

/// The template's writable mounts that can follow a home, with some number of replicas.
pub(crate) fn written_with_home(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let is_labelled = move |path: &str| labelled_folders(spec).any(|folder| is_within(&clean(path), folder));
    let folders =
        spec.task.mounts().filter(move |mount| follows_homes(spec) && host_path(mount).is_some_and(is_labelled));
    local_mounts(spec, &spec.task).chain(folders).filter(|mount| !mount.read_only)
}

/// The mounts of a task that follow a home.
pub fn of_task(service: &Service, task: &Task) -> Vec<HomedMount> {
    task.slot.map_or_else(Vec::new, |slot| homed(service, &task.spec, &task.service_labels, slot))
}

/// The mounts that would follow a home in the next task of a slot.
pub fn of_slot(service: &Service, slot: u64) -> Vec<HomedMount> {
    homed(service, &service.spec.task, &service.spec.labels, slot)
}

/// A name that depends on the node or on the task's id has no home. Nor has one that several replicas use, if
/// [`REPLICAS_LABEL`] keeps them apart.
fn homed(service: &Service, template: &TaskSpec, service_labels: &Labels, slot: u64) -> Vec<HomedMount> {
    let (service_id, service_name) = (&service.id, service.spec.name.as_str());
    let fill = |text: &str, slot| expand(text, &SlotContext { service_id, service_name, service_labels, slot }).ok();
    let homed = local_mounts(&service.spec, template).filter_map(|mount| {
        let name = template.claimed_volume(mount, Some(slot)).or_else(|| fill(&mount.source, slot))?;
        let is_common = has_slots_apart(&service.spec) && fill(&mount.source, slot.wrapping_add(1))? == name;
        if is_common && wants_slots_apart(&service.spec) {
            return None;
        }
        let labels = mount.volume.iter().flat_map(|volume| &volume.labels);
        let labels = labels.filter_map(|(key, value)| Some((key.clone(), fill(value, slot)?)));
        Some(HomedMount {
            name,
            target: mount.target.clone(),
            is_written: !mount.read_only,
            is_common,
            folder: None,
            labels: labels.collect(),
        })
    });
    let homed = homed.chain(folder_markers(&service.spec, template));
    homed.filter(|mount| crate::names::is_volume_name(&mount.name)).collect()
}

/// A task's mount of data in a folder of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FolderUse {
    /// Clean, with templates filled in.
    pub path: String,
    pub is_written: bool,
    /// True if the service's other replicas have the same path.
    pub is_common: bool,
}

/// The data folders that a task mounts, unless a label or a template says that any node's will do.
pub fn folders_of(service: &Service, task: &Task) -> Vec<FolderUse> {
    let Some(slot) = task.slot else { return Vec::new() };
    let spec = &service.spec;
    let context =
        SlotContext { service_id: &service.id, service_name: &spec.name, service_labels: &task.service_labels, slot };
    let folders = task.spec.mounts().filter_map(|mount| {
        let template = data_folder(mount)?;
        if mount.volume.iter().map(|volume| &volume.labels).chain([&spec.labels]).any(is_node_scoped) {
            return None;
        }
        let is_common = has_several_slots(spec.mode) && !template.contains(".Task.Slot");
        Some(FolderUse { path: expand(&template, &context).ok()?, is_written: !mount.read_only, is_common })
    });
    folders.collect()
}

/// Names of the volumes that several replicas write to, although no label says that they share them.
pub fn written_by_several(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let mounts = local_mounts(spec, &spec.task).filter(|_| has_slots_apart(spec));
    mounts.filter(|mount| !mount.read_only && !mount.source.contains("{{")).map(|mount| mount.source.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceId;
    use crate::services::task::VolumeOptions;

    fn service(replicas: u64, source: &str) -> Service {
        let mut spec = ServiceSpec { name: "db".into(), mode: Mode::Replicated { replicas }, ..ServiceSpec::default() };
        spec.task.container.mounts.push(Mount { source: source.into(), ..Mount::default() });
        Service::new(ServiceId::from_bits(1), spec)
    }

    fn names(service: &Service) -> Vec<String> {
        let template = &service.spec.task;
        let names =
            Vec::from_iter(of_slot(service, 2).into_iter().filter(|mount| !mount.is_common).map(|mount| mount.name));
        assert!(names.is_empty() || may_have_homes(&service.spec, template));
        names
    }

    #[test]
    fn a_volume_has_a_home_if_one_slot_of_the_service_uses_it() {
        assert_eq!(names(&service(1, "data")), ["data"]);
        assert_eq!(names(&service(0, "data")), ["data"]);
        assert_eq!(names(&service(3, "{{.Service.Name}}-{{.Task.Slot}}")), ["db-2"]);
        assert_eq!(names(&service(3, "{{.Service.Name}}")), [""; 0]);
        assert_eq!(names(&service(3, "data")), [""; 0]);
        assert_eq!(Vec::from_iter(written_by_several(&service(3, "data").spec)), ["data"]);
    }

    #[test]
    fn a_name_of_a_node_or_a_task_or_an_invalid_one_has_no_home() {
        for source in ["", "x-{{.Node.Hostname}}", "x-{{.Task.ID}}", "{{.Task.Name}}", "../x", "{{.Task.Slot}}"] {
            assert_eq!(names(&service(1, source)), [""; 0], "{source}");
        }
    }

    #[test]
    fn a_label_a_driver_or_a_global_service_keeps_a_copy_on_every_host() {
        let scope = Labels::from([(SCOPE_LABEL.to_owned(), "node".to_owned())]);
        let with_options = |options: VolumeOptions| {
            let mut service = service(1, "data");
            service.spec.task.container.mounts[0].volume = Some(options);
            service
        };
        let (mut labelled, mut global) = (service(1, "data"), service(1, "data"));
        labelled.spec.labels = scope.clone();
        global.spec.mode = Mode::Global;
        let cache = with_options(VolumeOptions { labels: scope, ..VolumeOptions::default() });
        let plugin = with_options(VolumeOptions { driver: Some(("nas".into(), Labels::new())), ..Default::default() });
        for service in [labelled, global, cache, plugin] {
            assert_eq!(check_scope(&service.spec), Ok(()));
            assert_eq!(names(&service), [""; 0]);
        }
    }

    #[test]
    fn replicas_that_stay_together_share_a_home() {
        let mut service = service(3, "data");
        service.spec.labels.insert(REPLICAS_LABEL.to_owned(), "together".to_owned());
        assert_eq!(names(&service), ["data"]);
        assert_eq!(written_by_several(&service.spec).count(), 0);
    }

    #[test]
    fn a_labelled_folder_has_a_marker_volume_only_if_the_service_mounts_it() {
        let mut service = service(2, "/srv/data/db");
        service.spec.task.container.mounts[0].kind = MountKind::Bind;
        service.spec.labels.insert(FOLDERS_LABEL.to_owned(), "/srv/data,/srv/dat,/other".to_owned());
        assert_eq!(names(&service), [marker_name("db", "/srv/data")]);
        assert_ne!(marker_name("db", "/srv/data"), marker_name("db", "/srv-data"));
        service.spec.labels.insert(FOLDERS_LABEL.to_owned(), "srv".to_owned());
        assert!(check_scope(&service.spec).unwrap_err().0.contains("must be an absolute path"));
    }

    #[test]
    fn an_unknown_scope_is_refused() {
        let mut spec = service(1, "data").spec;
        spec.labels.insert(SCOPE_LABEL.to_owned(), "host".to_owned());
        assert_eq!(check_scope(&spec), invalid("label skep.volume.scope=host: must be swarm or node"));
    }
}
