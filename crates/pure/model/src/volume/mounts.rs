//! Finds the mounts of a service whose volumes have a home.

use std::collections::BTreeMap;

use crate::error::{Invalid, invalid};
use crate::service::{Mode, Service, ServiceSpec};
use crate::task::{ContainerSpec, Mount, MountKind, Task};
use crate::template::{SlotContext, expand};
use crate::volume_owner::{CONFINED_LABEL, is_plain};
use crate::{Labels, STACK_LABEL};

/// Label of a service or a volume. With the value `node`, every host keeps its own copy, as with Docker.
pub const SCOPE_LABEL: &str = "skep.volume.scope";

/// A mount that follows its volume's home.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomedMount {
    /// Name of the volume, with templates filled in.
    pub name: String,
    pub is_written: bool,
    /// Labels of the volume, if this mount creates it.
    pub labels: Labels,
}

impl HomedMount {
    /// Whether an operator added the mount, and a volume of `stack` is not that operator's.
    pub fn is_barred_from(&self, stack: &str) -> bool {
        self.labels.contains_key(CONFINED_LABEL) && self.labels.get(STACK_LABEL).is_none_or(|own| own != stack)
    }
}

/// Checks [`SCOPE_LABEL`] on a service and on its volumes.
pub fn check_scope(spec: &ServiceSpec) -> Result<(), Invalid> {
    let of_volumes = spec.task.container.mounts.iter().filter_map(|mount| Some(&mount.volume.as_ref()?.labels));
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
fn local_mounts<'a>(spec: &ServiceSpec, container: &'a ContainerSpec) -> impl Iterator<Item = &'a Mount> + use<'a> {
    let is_local = |mount: &&Mount| {
        let is_homeless = mount.volume.as_ref().is_some_and(|volume| match &volume.driver {
            Some((driver, options)) => is_homeless(driver, options, &volume.labels),
            None => is_node_scoped(&volume.labels),
        });
        mount.kind == MountKind::Volume && !mount.source.is_empty() && !is_homeless
    };
    let applies = !is_node_scoped(&spec.labels) && !matches!(spec.mode, Mode::Global | Mode::GlobalJob);
    container.mounts.iter().filter(move |_| applies).filter(is_local)
}

fn has_several_slots(mode: Mode) -> bool {
    match mode {
        Mode::Replicated { replicas } => replicas > 1,
        Mode::ReplicatedJob { total_completions, .. } => total_completions > 1,
        Mode::Global | Mode::GlobalJob => true,
    }
}

/// Whether a task with this template may have a mount that follows a home. Much cheaper than [`of_task`].
pub fn may_have_homes(spec: &ServiceSpec, container: &ContainerSpec) -> bool {
    local_mounts(spec, container).any(|mount| !has_several_slots(spec.mode) || mount.source.contains("{{"))
}

/// Whether the service's template writes to a volume that can have a home.
pub fn has_mount_with_home(spec: &ServiceSpec) -> bool {
    let mut written = local_mounts(spec, &spec.task.container).filter(|mount| !mount.read_only);
    written.any(|mount| !has_several_slots(spec.mode) || mount.source.contains("{{"))
}

/// The mounts of a task that follow a home.
pub fn of_task(service: &Service, task: &Task) -> Vec<HomedMount> {
    task.slot.map_or_else(Vec::new, |slot| homed(service, &task.spec.container, &task.service_labels, slot))
}

/// The mounts that would follow a home in the next task of a slot.
pub fn of_slot(service: &Service, slot: u64) -> Vec<HomedMount> {
    homed(service, &service.spec.task.container, &service.spec.labels, slot)
}

/// A name that depends on the node or on the task's id has no home. Nor has one that several replicas use: each host
/// keeps its own copy, as with Docker.
fn homed(service: &Service, container: &ContainerSpec, service_labels: &Labels, slot: u64) -> Vec<HomedMount> {
    let (service_id, service_name) = (&service.id, service.spec.name.as_str());
    let fill = |text: &str, slot| expand(text, &SlotContext { service_id, service_name, service_labels, slot }).ok();
    let homed = local_mounts(&service.spec, container).filter_map(|mount| {
        let name = fill(&mount.source, slot)?;
        if has_several_slots(service.spec.mode) && fill(&mount.source, slot.wrapping_add(1))? == name {
            return None;
        }
        let labels = mount.volume.iter().flat_map(|volume| &volume.labels);
        let labels = labels.filter_map(|(key, value)| Some((key.clone(), fill(value, slot)?)));
        Some(HomedMount { name, is_written: !mount.read_only, labels: labels.collect() })
    });
    homed.filter(|mount| crate::names::is_volume_name(&mount.name)).collect()
}

/// Names of the volumes that several replicas write to, each on its own host's copy.
pub fn written_by_several(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let mounts = local_mounts(spec, &spec.task.container).filter(|_| has_several_slots(spec.mode));
    mounts.filter(|mount| !mount.read_only && !mount.source.contains("{{")).map(|mount| mount.source.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceId;
    use crate::task::VolumeOptions;

    fn service(replicas: u64, source: &str) -> Service {
        let mut spec = ServiceSpec { name: "db".into(), mode: Mode::Replicated { replicas }, ..ServiceSpec::default() };
        spec.task.container.mounts.push(Mount { source: source.into(), ..Mount::default() });
        Service::new(ServiceId::from_bits(1), spec)
    }

    fn names(service: &Service) -> Vec<String> {
        let container = &service.spec.task.container;
        let names = Vec::from_iter(of_slot(service, 2).into_iter().map(|mount| mount.name));
        assert!(names.is_empty() || may_have_homes(&service.spec, container));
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
    fn an_unknown_scope_is_refused() {
        let mut spec = service(1, "data").spec;
        spec.labels.insert(SCOPE_LABEL.to_owned(), "host".to_owned());
        assert_eq!(check_scope(&spec), invalid("label skep.volume.scope=host: must be swarm or node"));
    }
}
