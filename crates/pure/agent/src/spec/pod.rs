//! Converts the additional containers of a pod, such as sidecars, to configurations for the container engine.
//!
//! Each container is first converted as if it were the only container of a task. Then the parts that belong only to the
//! pod's main container are removed: the task's name, the task's network, and the labels by which Docker's clients
//! count tasks.

use std::borrow::Cow;
use std::sync::Arc;

use skep_model::services::pod::labels::{CONTAINER, OF_TASK};
use skep_model::services::task::{ContainerSpec, Task};

use super::{ContainerPlan, extra_hosts};

/// Docker's default size of `/dev/shm`.
const DEFAULT_SHM_BYTES: i64 = 64 << 20;
const MAX_HOSTNAME: usize = 63;
/// The period of a CPU quota, and the least quota that the kernel takes, in microseconds.
const CPU_PERIOD: i64 = 100_000;
const MIN_CPU_QUOTA: i64 = 1000;

/// Returns a task for each container, which has it as its main one. The first is `task` itself.
pub fn by_container(task: &Task) -> impl Iterator<Item = Cow<'_, Task>> {
    let members = task.spec.members().iter().map(|member| Task {
        spec: Arc::new(member.as_template()),
        networks: Vec::new(),
        ports: Vec::new(),
        generic: Vec::new(),
        ..task.clone()
    });
    std::iter::once(Cow::Borrowed(task)).chain(members.map(Cow::Owned))
}

/// The name on its host of the container that has this name in the pod.
pub fn container_name(task: &Task, name: &str) -> String {
    if task.spec.member(name).is_some() { format!("{}.{name}", task.name()) } else { task.name() }
}

/// Whether the container has the pod's IPC namespace and `/dev/shm`.
pub fn shares_ipc(container: &ContainerSpec) -> bool {
    container.extras.as_ref().is_none_or(|extras| matches!(extras.ipc_mode.as_str(), "" | "shareable"))
}

/// The size of the pod's `/dev/shm`: the largest that a container asks for.
pub fn shm_bytes(task: &Task) -> i64 {
    let sharing = task.spec.containers().filter(|container| shares_ipc(container));
    let asked = sharing.filter_map(|container| Some(container.extras.as_ref()?.shm_size)).filter(|size| *size > 0);
    asked.max().unwrap_or(DEFAULT_SHM_BYTES)
}

pub(super) fn adapt_main(task: &Task, plan: &mut ContainerPlan) {
    let Some(pod) = &task.spec.pod else { return };
    // The pod has one `/etc/hosts`.
    plan.host_config.extra_hosts.extend(pod.members.iter().flat_map(|member| extra_hosts(&member.container.hosts)));
    join_processes(task, pod.main.pid_of.as_deref(), plan);
    adapt_to_setup(task, &pod.main.name, plan);
}

/// `plan` is that of the member's task in [`by_container`].
pub fn adapt_member(task: &Task, name: &str, plan: &mut ContainerPlan) {
    plan.name = container_name(task, name);
    plan.host_config.network_mode = format!("container:{}", task.name());
    let labels = &mut plan.config.labels;
    labels.retain(|key, _| !key.starts_with("com.docker.swarm."));
    labels.extend([(OF_TASK.to_owned(), task.name()), (CONTAINER.to_owned(), name.to_owned())]);
    join_processes(task, task.spec.member(name).and_then(|member| member.lifecycle.pid_of.as_deref()), plan);
    adapt_to_setup(task, name, plan);
}

fn join_processes(task: &Task, owner: Option<&str>, plan: &mut ContainerPlan) {
    if let Some(owner) = owner {
        plan.host_config.pid_mode = format!("container:{}", container_name(task, owner));
    }
}

/// The domain in which a Kubernetes pod's hostname resolves. Empty for none.
pub fn domain(task: &Task) -> String {
    let identity = task.identity().filter(|identity| !identity.subdomain.is_empty());
    identity
        .map_or_else(String::new, |identity| format!("{}.{}.svc.cluster.local", identity.subdomain, identity.namespace))
}

fn adapt_to_setup(task: &Task, name: &str, plan: &mut ContainerPlan) {
    let Some((setup, identity)) = task.spec.setup().zip(task.identity()) else { return };
    let mut containers = task.spec.lifecycles().zip(&setup.containers);
    plan.config.stdin_once = containers.any(|(lifecycle, own)| lifecycle.name == name && own.stdin_once);
    // A pod on the host's network has the host's name.
    if !task.networks.is_empty() {
        let hostname =
            task.pod_name().filter(|_| identity.hostname.is_empty()).unwrap_or_else(|| identity.hostname.clone());
        let hostname = task.indexed_name().unwrap_or(hostname);
        format!("{hostname:.MAX_HOSTNAME$}").trim_end_matches(['-', '.']).clone_into(&mut plan.config.hostname);
        if setup.has_full_hostname {
            plan.config.hostname = format!("{}.{}", plan.config.hostname, domain(task));
        }
    }
    // Unlike Docker's `--cpus`, a limit may be higher than the host's number of CPUs.
    let host = &mut plan.host_config;
    if let nano_cpus @ 1.. = std::mem::take(&mut host.nano_cpus) {
        host.cpu_period = CPU_PERIOD;
        host.cpu_quota = (nano_cpus / (1_000_000_000 / CPU_PERIOD)).max(MIN_CPU_QUOTA);
    }
}
