//! The service labels that add sidecars and init containers to a service's tasks, which makes the tasks pods. They
//! exist because Docker's service spec has no fields for this.
//!
//! The labels are compiled into the task template when the service is written, so tasks and rollbacks never read them.

use super::check::MAX_CONTAINERS;
use super::probes::{self, parse_command};
use crate::Labels;
use crate::containers::container::DeviceMapping;
use crate::containers::user_namespace;
use crate::error::{Invalid, invalid};
use crate::path::clean;
use crate::services::lifecycle::{ContainerRole, Dependency, Hook, Lifecycle, ProbeKind, WaitUntil};
use crate::services::service::ServiceSpec;
use crate::services::task::{Pod, PodMember, TaskSpec};

pub const SIDECARS: &str = "skep.sidecars";
pub const INIT: &str = "skep.init";
pub const SHARE: &str = "skep.share";
const PID: &str = "skep.pid";
const DEVICES: &str = "skep.devices";
/// Labels of a member's container: the name of its task, and its own name there.
pub const OF_TASK: &str = "skep.task";
pub const CONTAINER: &str = "skep.container";

/// Whether a service's label concerns its own container, and not its whole task.
pub fn is_of_container(key: &str) -> bool {
    key == DEVICES || key == user_namespace::LABEL || key.starts_with("skep.probe.") || key.starts_with("skep.hook.")
}

/// A service whose container joins the pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    /// Without the stack's name.
    pub name: String,
    role: ContainerRole,
    wait: WaitUntil,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodLabels {
    /// In the order in which their containers start.
    pub templates: Vec<Template>,
    /// Only its probes and hooks are set.
    own: Lifecycle,
    shares_processes: bool,
    has_user_namespace: bool,
    shared_folders: Vec<String>,
    devices: Vec<DeviceMapping>,
}

impl PodLabels {
    pub fn read(labels: &Labels) -> Result<Self, Invalid> {
        let own = Lifecycle {
            startup: probes::read(labels, ProbeKind::Startup)?,
            readiness: probes::read(labels, ProbeKind::Readiness)?,
            liveness: probes::read(labels, ProbeKind::Liveness)?,
            post_start: hook(labels, "skep.hook.post-start")?,
            pre_stop: hook(labels, "skep.hook.pre-stop")?,
            ..Lifecycle::default()
        };
        let shares_processes = match labels.get(PID).map(String::as_str) {
            None | Some("private") => false,
            Some("shared") if labels.contains_key(SIDECARS) => true,
            Some(value) => return invalid(format!("label {PID}={value}: must be private, or shared with {SIDECARS}")),
        };
        let has_user_namespace = match labels.get(user_namespace::LABEL).map(String::as_str) {
            None | Some("false") => false,
            Some("true") => true,
            Some(value) => return invalid(format!("label {}={value}: must be true or false", user_namespace::LABEL)),
        };
        let device = |path: String| DeviceMapping {
            path_on_host: path.clone(),
            path_in_container: path,
            cgroup_permissions: "rwm".to_owned(),
        };
        Ok(Self {
            templates: templates(labels)?,
            own,
            shares_processes,
            has_user_namespace,
            shared_folders: paths(labels, SHARE, "/cache")?,
            devices: paths(labels, DEVICES, "/dev/net/tun")?.into_iter().map(device).collect(),
        })
    }

    /// Adds all that the labels ask for. `find` returns the container of a template service, if that exists.
    pub fn add_to(self, spec: &mut ServiceSpec, find: &dyn Fn(&str) -> Option<PodMember>) {
        if !self.devices.is_empty() {
            spec.task.container.extras.get_or_insert_default().devices.extend(self.devices);
        }
        let pod = spec.pod_mut();
        pod.shared_folders = self.shared_folders;
        pod.main.startup = self.own.startup;
        pod.main.readiness = self.own.readiness;
        pod.main.liveness = self.own.liveness;
        pod.main.post_start.extend(self.own.post_start);
        pod.main.pre_stop.extend(self.own.pre_stop);
        let mut after = Vec::new();
        // The first sidecar outlives all later containers, so they can join its PID namespace.
        let mut pid_of = None;
        for Template { name, role, wait } in self.templates {
            let Some(mut member) = find(&name) else {
                pod.missing.push(name);
                continue;
            };
            member.lifecycle = Lifecycle { role, after: after.clone(), pid_of: pid_of.clone(), ..member.lifecycle };
            pod.members.push(member);
            if self.shares_processes && role == ContainerRole::Sidecar {
                pid_of.get_or_insert_with(|| name.clone());
            }
            after.push(Dependency { container: name, wait });
        }
        pod.main.after.extend(after);
        pod.main.pid_of = pid_of.or(pod.main.pid_of.take());
        spec.task.pod.take_if(|pod| is_plain(pod));
        for (_, container) in spec.task.containers_mut().filter(|_| self.has_user_namespace) {
            user_namespace::PRIVATE.clone_into(&mut container.extras.get_or_insert_default().userns_mode);
        }
    }

    /// Undoes [`Self::add_to`], and leaves what a Compose file has set.
    pub fn remove_from(&self, task: &mut TaskSpec) {
        for (_, container) in task.containers_mut().filter(|_| self.has_user_namespace) {
            container.extras = container.extras.take().and_then(|extras| {
                crate::services::task_extras::Extras { userns_mode: String::new(), ..*extras }.into_field()
            });
        }
        if let Some(mut extras) = task.container.extras.take() {
            remove_end(&mut extras.devices, &self.devices);
            task.container.extras = extras.into_field();
        }
        let Some(pod) = &mut task.pod else { return };
        let is_template = |name: &str| self.templates.iter().any(|template| template.name == name);
        pod.members.retain(|member| !is_template(&member.lifecycle.name));
        pod.missing.clear();
        pod.shared_folders.clear();
        let main = &mut pod.main;
        main.after.retain(|dependency| !is_template(&dependency.container));
        main.pid_of.take_if(|owner| is_template(owner));
        (main.startup, main.readiness, main.liveness) = (None, None, None);
        remove_end(&mut main.post_start, &self.own.post_start);
        remove_end(&mut main.pre_stop, &self.own.pre_stop);
        task.pod.take_if(|pod| is_plain(pod));
    }
}

fn is_plain(pod: &Pod) -> bool {
    *pod == Pod { main: Lifecycle { name: pod.main.name.clone(), ..Lifecycle::default() }, ..Pod::default() }
}

fn remove_end<T: PartialEq>(list: &mut Vec<T>, end: &[T]) {
    if list.ends_with(end) {
        list.truncate(list.len() - end.len());
    }
}

fn items<'a>(labels: &'a Labels, key: &str) -> Result<Vec<&'a str>, Invalid> {
    let items = Vec::from_iter(labels.get(key).into_iter().flat_map(|list| list.split(',')).map(str::trim));
    if items.len() >= MAX_CONTAINERS {
        return invalid(format!("label {key}: must have fewer than {MAX_CONTAINERS} items"));
    }
    match items.iter().enumerate().find(|(index, item)| items[..*index].contains(item)) {
        Some((_, item)) => invalid(format!("label {key} has {item:?} twice")),
        None => Ok(items),
    }
}

/// Sidecars come first, unless the list of init containers gives them a place.
fn templates(labels: &Labels) -> Result<Vec<Template>, Invalid> {
    let template = |key: &str, name: &str, role, wait| match crate::names::name(name) {
        Ok(()) => Ok(Template { name: name.to_owned(), role, wait }),
        Err(_) => Err(Invalid(format!("label {key} has {name:?}: it must be names of services, separated by commas"))),
    };
    let mut templates = Vec::new();
    for item in items(labels, SIDECARS)? {
        let (name, wait) =
            item.strip_suffix(":required").map_or((item, WaitUntil::Started), |name| (name, WaitUntil::Required));
        templates.push(template(SIDECARS, name, ContainerRole::Sidecar, wait)?);
    }
    for name in items(labels, INIT)? {
        let next = match templates.iter().position(|sidecar| sidecar.name == name) {
            Some(index) => templates.remove(index),
            None => template(INIT, name, ContainerRole::Init, WaitUntil::Started)?,
        };
        templates.push(next);
    }
    Ok(templates)
}

fn paths(labels: &Labels, key: &str, example: &str) -> Result<Vec<String>, Invalid> {
    let paths = items(labels, key)?;
    let is_valid = |path: &str| path.starts_with('/') && path != "/" && !path.contains(':') && clean(path) == path;
    match paths.iter().find(|path| !is_valid(path)) {
        Some(path) => invalid(format!("label {key} has {path:?}: it must be absolute paths such as {example}")),
        None => Ok(paths.into_iter().map(str::to_owned).collect()),
    }
}

fn hook(labels: &Labels, key: &str) -> Result<Vec<Hook>, Invalid> {
    match labels.get(key).map(|text| parse_command(text)) {
        None => Ok(Vec::new()),
        Some(Some(command)) => Ok(vec![Hook { command, ..Hook::default() }]),
        Some(None) => invalid(format!(r#"label {key}: must be a shell command, or a list such as ["sleep", "5"]"#)),
    }
}
