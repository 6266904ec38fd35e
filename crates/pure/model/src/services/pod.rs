//! Pods: tasks with several containers, probes or hooks (ADR 0040).
//!
//! The methods here cover all containers of a task, whether the task is a pod or not. Code that asks what a task
//! mounts, pulls or may do must use these methods, because [`TaskSpec::container`] is only one of the containers.

mod check;
pub mod labels;
mod probes;
#[cfg(test)]
mod tests;
mod workloads;

use std::time::Duration;

pub use self::check::{MAX_CONTAINERS, check};
pub use self::workloads::{JOB_INDEX_LABEL, JOB_NAME_LABELS, JOB_UID_LABELS, NAME_SUFFIX_LENGTH};
use crate::STACK_LABEL;
use crate::kubernetes::pod_setup::PodSetup;
use crate::services::lifecycle::{ContainerRole, Lifecycle};
use crate::services::pod_status::{ContainerReport, Failures};
use crate::services::service::ServiceSpec;
use crate::services::task::{
    ContainerSpec, DEFAULT_STOP_GRACE_PERIOD, Mount, Pod, PodMember, ResourceRequirements, Resources, Task, TaskSpec,
    TaskState, TaskStatus,
};

impl TaskSpec {
    /// `None` unless the task is the pod of a Kubernetes object.
    pub fn setup(&self) -> Option<&PodSetup> {
        self.pod.as_ref()?.setup.as_deref()
    }

    pub fn members(&self) -> &[PodMember] {
        self.pod.as_ref().map_or(&[], |pod| &pod.members)
    }

    /// The main container comes first.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> {
        std::iter::once(&self.container).chain(self.members().iter().map(|member| &member.container))
    }

    /// Each comes with its name as a member, which is empty for the main container.
    pub fn containers_mut(&mut self) -> impl Iterator<Item = (&str, &mut ContainerSpec)> {
        let members = self.pod.iter_mut().flat_map(|pod| &mut pod.members);
        let members = members.map(|member| (member.lifecycle.name.as_str(), &mut member.container));
        std::iter::once(("", &mut self.container)).chain(members)
    }

    /// Finds a container by the name that [`Self::containers_mut`] gives it.
    pub fn container_named(&self, name: &str) -> Option<&ContainerSpec> {
        if name.is_empty() { Some(&self.container) } else { self.member(name).map(|member| &member.container) }
    }

    pub fn member(&self, name: &str) -> Option<&PodMember> {
        self.members().iter().find(|member| member.lifecycle.name == name)
    }

    /// In the order of [`Self::containers`]. Empty if the task is no pod.
    pub fn lifecycles(&self) -> impl Iterator<Item = &Lifecycle> {
        self.pod.iter().map(|pod| &pod.main).chain(self.members().iter().map(|member| &member.lifecycle))
    }

    pub fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.containers().flat_map(|container| &container.mounts)
    }

    pub fn images(&self) -> impl Iterator<Item = &str> {
        self.containers().flat_map(ContainerSpec::images)
    }

    pub fn named_images(&self) -> impl Iterator<Item = &str> {
        self.containers().flat_map(ContainerSpec::named_images)
    }

    pub fn constraints(&self) -> impl Iterator<Item = &String> {
        let own = self.placement.iter().flat_map(|placement| &placement.constraints);
        own.chain(self.members().iter().flat_map(|member| &member.constraints))
    }

    /// In the order of [`Self::containers`].
    pub fn requirements(&self) -> impl Iterator<Item = Option<&ResourceRequirements>> {
        std::iter::once(self.resources.as_ref()).chain(self.members().iter().map(|member| member.resources.as_ref()))
    }

    /// The sum of all containers' reservations. A Kubernetes pod's init containers run only beside its sidecars.
    pub fn reserved(&self) -> Resources {
        self.total(|requirements| requirements.reservations)
    }

    /// The sum of the limits that its containers have, counted like [`Self::reserved`].
    pub fn limited(&self) -> Resources {
        self.total(|requirements| requirements.limits)
    }

    fn total(&self, part: fn(&ResourceRequirements) -> Option<Resources>) -> Resources {
        if self.pod.is_none() && self.resources.is_none() {
            return Resources::default();
        }
        let of_roles = |is_counted: fn(ContainerRole) -> bool| {
            let roles =
                std::iter::once(ContainerRole::Main).chain(self.members().iter().map(|member| member.lifecycle.role));
            let counted = self.requirements().zip(roles).filter(move |(_, role)| is_counted(*role));
            counted.filter_map(move |(requirements, _)| part(requirements?))
        };
        let add = |sum, more| combine(sum, more, i64::saturating_add);
        if self.setup().is_none() {
            return of_roles(|_| true).fold(Resources::default(), add);
        }
        let sidecars = of_roles(|role| role == ContainerRole::Sidecar).fold(Resources::default(), add);
        let running = of_roles(|role| role != ContainerRole::Init).fold(Resources::default(), add);
        of_roles(|role| role == ContainerRole::Init)
            .fold(running, |most, init| combine(most, add(sidecars, init), i64::max))
    }

    /// The longest time that a stop takes. The containers of a pod stop one after the other, and those of a Kubernetes
    /// pod share one period.
    pub fn stop_grace_period(&self) -> Duration {
        if let Some(shared) = self.setup().and(self.container.stop_grace_period) {
            return shared;
        }
        let periods =
            self.containers().map(|container| container.stop_grace_period.unwrap_or(DEFAULT_STOP_GRACE_PERIOD));
        periods.fold(Duration::ZERO, Duration::saturating_add)
    }

    pub fn remove_credentials(&mut self) {
        self.containers_mut().for_each(|(_, container)| container.pull_auth = None);
    }
}

fn combine(one: Resources, other: Resources, operation: fn(i64, i64) -> i64) -> Resources {
    Resources {
        nano_cpus: operation(one.nano_cpus, other.nano_cpus),
        memory_bytes: operation(one.memory_bytes, other.memory_bytes),
        pids: operation(one.pids, other.pids),
    }
}

impl PodMember {
    /// Makes a member of a service's main container, with its probes and hooks.
    pub fn of(spec: &ServiceSpec, role: ContainerRole) -> Self {
        let lifecycle = spec.task.pod.as_ref().map(|pod| pod.main.clone()).unwrap_or_default();
        Self {
            lifecycle: Lifecycle { name: spec.short_name().to_owned(), role, ..lifecycle },
            container: spec.task.container.clone(),
            resources: spec.task.resources.clone(),
            restart: None,
            log_driver: spec.task.log_driver.clone(),
            constraints: spec.task.constraints().cloned().collect(),
            declared_image: None,
        }
    }

    /// The template of a plain task with this container, for code that checks or creates one container.
    pub fn as_template(&self) -> TaskSpec {
        TaskSpec {
            container: self.container.clone(),
            resources: self.resources.clone(),
            log_driver: self.log_driver.clone(),
            ..TaskSpec::default()
        }
    }
}

impl ServiceSpec {
    /// The name without that of its stack. The service's container has it in a pod.
    pub fn short_name(&self) -> &str {
        let stack = self.labels.get(STACK_LABEL);
        stack.and_then(|stack| self.name.strip_prefix(stack)?.strip_prefix('_')).unwrap_or(&self.name)
    }

    /// Returns the command that prints the service's output, in any folder.
    pub fn logs_command(&self) -> String {
        match self.labels.get(STACK_LABEL) {
            Some(stack) => format!("skep logs -p {stack} {}", self.short_name()),
            None => format!("docker service logs {}", self.name),
        }
    }

    /// The command that replaces its tasks, from any folder.
    pub fn restart_command(&self) -> String {
        match self.labels.get(STACK_LABEL) {
            Some(stack) => format!("skep restart -p {stack} {}", self.short_name()),
            None => format!("docker service update --force {}", self.name),
        }
    }

    /// Makes the service's tasks pods, unless they are.
    pub fn pod_mut(&mut self) -> &mut Pod {
        let main = Lifecycle { name: self.short_name().to_owned(), ..Lifecycle::default() };
        self.task.pod.get_or_insert_with(|| Box::new(Pod { main, ..Pod::default() }))
    }

    /// The spec that the service would have if the member were its only container.
    pub fn with_only(&self, member: &PodMember) -> Self {
        let (name, labels) = (self.name.clone(), self.labels.clone());
        Self { name, labels, mode: self.mode, task: member.as_template(), ..Self::default() }
    }
}

impl TaskStatus {
    /// Whether the task can answer new connections, as far as its host knows.
    pub fn can_serve(&self) -> bool {
        self.state == TaskState::Running && self.pod.as_ref().is_none_or(|pod| pod.is_serving)
    }

    /// Orders the reports that have the same state.
    pub fn sequence(&self) -> u64 {
        self.pod.as_ref().map_or(0, |pod| pod.sequence)
    }

    /// The ids of all the task's containers, as far as they are reported. The main one comes first.
    pub fn container_ids(&self) -> impl Iterator<Item = &str> {
        let members = self.pod.iter().flat_map(|pod| pod.containers.iter().skip(1));
        let main = self.container.iter().map(|container| container.container_id.as_str());
        main.chain(members.map(|report| report.container_id.as_str()))
    }
}

impl Task {
    /// Whether it runs and all its containers are well. Unlike a task's state, this can become false again.
    pub fn is_ready(&self) -> bool {
        self.status.state == TaskState::Running
            && self.status.pod.as_ref().is_none_or(|pod| pod.is_ready)
            && !self.is_on_probation
    }

    /// Whether it can answer new connections.
    pub fn can_serve(&self) -> bool {
        self.status.can_serve() && !self.is_on_probation
    }

    pub fn failures_in_place(&self) -> Option<&Failures> {
        self.status.pod.as_ref()?.failures.as_ref()
    }

    /// Returns the failures of a pod whose first one came before it had run for the time `monitor`.
    pub fn early_failures(&self, monitor: Duration) -> Option<&Failures> {
        let is_early =
            |failures: &&Failures| self.ran_since.is_none_or(|since| failures.first_at.since(since) <= monitor);
        self.failures_in_place().filter(is_early)
    }

    /// The containers of a pod that has started.
    pub fn container_reports(&self) -> impl Iterator<Item = (&Lifecycle, &ContainerReport)> {
        self.spec.lifecycles().zip(self.status.pod.iter().flat_map(|pod| &pod.containers))
    }
}
