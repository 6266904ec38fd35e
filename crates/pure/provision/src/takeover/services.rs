//! Prepares the spec of each Docker service for the migration to skep (`skep takeover`), and for a possible return to
//! Docker.
//!
//! A spec is changed only if the service would otherwise lose its data or its ports.

use std::collections::BTreeSet;

use serde_json::json;
use skep_model::STACK_LABEL;
use skep_model::data::volume::database;
use skep_model::data::volume::mounts::{LEAVE_LABEL, REPLICAS_LABEL};
use skep_model::routing::other_proxy::OtherProxy;
use skep_model::services::extras::volumes::is_generated_name;
use skep_model::services::service::{JOB_COMPLETED_LABEL, KEPT_CONSTRAINTS_LABEL};
use skep_model::services::storage::{is_system_path, is_within};
use skep_model::services::task::ContainerSpec;

use super::types::{HostPlan, Object, Plan, Survey};
use super::volumes;
use crate::docker::{
    Container, Mount, MountKind, ParseError, Port, PublishMode, RestartCondition, Service, ServiceSpec, Task,
    TaskState, UpdateState, Whole,
};

pub(super) fn running_tasks(service: &Service, tasks: &[Task]) -> usize {
    let own = tasks.iter().filter(|task| task.service_id == service.id);
    own.filter(|task| {
        task.status.state == TaskState::Running
            && !matches!(task.desired_state, TaskState::Shutdown | TaskState::Remove)
    })
    .count()
}

fn is_other_proxy(service: &Service) -> bool {
    let container = service.spec.container();
    let words = container.command.iter().chain(&container.args).map(String::as_str);
    OtherProxy::of(&container.image, words).is_some()
}

struct Draft<'a> {
    survey: &'a Survey,
    service: &'a Service,
    /// Its running containers, each with the position of its host.
    containers: Vec<(usize, &'a Whole<Container>)>,
    hosts: BTreeSet<usize>,
    spec: Whole<ServiceSpec>,
    plan: &'a mut Plan,
}

pub(super) fn add_all(survey: &Survey, per_host: &BTreeSet<&str>, plan: &mut Plan) -> Result<(), ParseError> {
    let mut services = Vec::from_iter(&survey.services);
    // Another proxy must have its ports before the labels of other services start skep's own proxy.
    services.sort_by_key(|&service| (!is_other_proxy(service), service.endpoint.ports.is_empty(), &service.spec.name));
    for service in services {
        let containers = Vec::from_iter(
            volumes::running(survey).filter(|(_, container)| container.service_id() == Some(&service.id)),
        );
        let mut hosts = BTreeSet::new();
        for (position, _) in &containers {
            hosts.insert(*position);
            *plan.hosts[*position].tasks.entry(service.spec.name.clone()).or_default() += 1;
        }
        let mounts = service.spec.mounts();
        if hosts.is_empty() {
            let has_data = |host: &HostPlan| {
                host.volumes.iter().any(|volume| mounts.iter().any(|mount| mount.source == volume.name))
            };
            hosts.extend((0..plan.hosts.len()).filter(|position| has_data(&plan.hosts[*position])));
        }
        let is_owned = |other: &Service, mount: &Mount| {
            let writes =
                |own: &Whole<Mount>| own.kind == MountKind::Volume && !own.read_only && own.source == mount.source;
            other.spec.is_replicated() && other.spec.mounts().iter().any(writes)
        };
        if mounts
            .iter()
            .any(|mount| !is_owned(service, mount) && survey.services.iter().any(|other| is_owned(other, mount)))
        {
            plan.guests.insert(service.id.clone());
        }
        let mut draft = Draft { survey, service, containers, hosts, spec: service.spec.clone(), plan };
        draft.check();
        draft.keep_ended()?;
        draft.keep_ports()?;
        draft.name_anonymous_volumes()?;
        if service.spec.is_replicated() {
            draft.keep_with_data(per_host)?;
        }
        if service.job_status.is_some() {
            draft.spec.set_label(JOB_COMPLETED_LABEL, "true")?;
        }
        let request = draft.spec;
        plan.objects.services.push(Object { id: service.id.clone(), request });
        plan.running.insert(service.spec.name.clone(), running_tasks(service, &survey.tasks));
    }
    Ok(())
}

impl<'a> Draft<'a> {
    fn mounts(&self) -> &'a [Whole<Mount>] {
        self.service.spec.mounts()
    }

    fn note(&mut self, text: &str) {
        self.plan.remarks.notes.push(format!("The service {} {text}.", self.service.spec.name));
    }

    fn check(&mut self) {
        let sources = Vec::from_iter(self.mounts().iter().map(|mount| mount.source.as_str()));
        let is_updating =
            matches!(self.service.update_status.state, UpdateState::Updating | UpdateState::RollbackStarted);
        let refusals = [
            (self.service.job_status.is_some() && !self.containers.is_empty(), "the job is running. Wait for its end"),
            (is_updating && !self.containers.is_empty(), "it is being updated. Wait for the end"),
            (
                sources
                    .iter()
                    .any(|source| [".ID", ".Task.Name"].iter().any(|id| source.contains("{{") && source.contains(id))),
                "a mount's name has an id, and ids change. Name it by {{.Task.Slot}} or {{.Node.Hostname}}",
            ),
        ];
        let refusals = refusals.iter().filter(|(applies, _)| *applies);
        self.plan
            .remarks
            .refusals
            .extend(refusals.map(|(_, reason)| format!("service {}: {reason}", self.service.spec.name)));
        if self.plan.hosts.iter().any(|host| sources.iter().any(|source| is_within(source, &host.docker_root))) {
            self.note("mounts dockerd's files, which no longer change: point it to skep's data root afterwards");
        }
        if self.service.update_status.state == UpdateState::Paused {
            self.note("has an update that has failed. All of its tasks start with that new spec");
        }
    }

    /// A migration or a seed is often a service that is not restarted. It must not run a second time.
    fn keep_ended(&mut self) -> Result<(), ParseError> {
        let given = &self.service.spec;
        if !self.containers.is_empty() || given.replicas() == Some(0) {
            return Ok(());
        }
        let tasks = self.survey.tasks.iter().filter(|task| task.service_id == self.service.id);
        let state = tasks.max_by_key(|&task| &task.created_at).map_or(TaskState::Other, |task| task.status.state);
        let has_ended = matches!(
            (given.task_template.restart_policy.condition, state),
            (RestartCondition::Never, TaskState::Complete | TaskState::Failed)
                | (RestartCondition::OnFailure, TaskState::Complete)
        );
        if self.service.job_status.is_some() {
            if state != TaskState::Complete {
                self.note("is a job that has not completed. It runs again only at its next update");
            }
        } else if has_ended && given.is_replicated() {
            self.spec.set_replicas(0)?;
            self.note("has run to its end. It gets 0 replicas, so that it does not run again");
        } else {
            self.note("has no running task now. skep will start it, and the takeover does not wait for that");
        }
        Ok(())
    }

    /// Docker has the ports that it chose only beside the spec.
    fn keep_ports(&mut self) -> Result<(), ParseError> {
        let is_chosen = |port: &Port| port.published_port.is_none() && port.publish_mode != PublishMode::Host;
        if self.service.spec.endpoint_spec.ports.iter().any(is_chosen) {
            self.spec.set_ports(&self.service.endpoint.ports)?;
        }
        Ok(())
    }

    /// A new task gets new anonymous volumes, so a database without a named one would start empty.
    fn name_anonymous_volumes(&mut self) -> Result<(), ParseError> {
        let Some(&(position, container)) = self.containers.first() else { return Ok(()) };
        let mut mounts = Vec::from_iter(container.volumes());
        mounts.sort_by_key(|&mount| &mount.destination);
        for mount in mounts {
            let (old, target) = (mount.name.as_str(), mount.destination.as_str());
            let is_named = self.mounts().iter().any(|given| given.source == old);
            if !is_generated_name(old) || is_named || !self.survey.hosts[position].filled.contains_key(old) {
                continue;
            }
            if self.service.spec.replicas() != Some(1) {
                self.note(&format!(
                    "starts with empty anonymous volumes at {target}, as after any restart. \
                    The old ones are copied, and unused"
                ));
                continue;
            }
            let new = format!("{}_{old:.12}", self.service.spec.name);
            for volume in self.plan.hosts[position].volumes.iter_mut().filter(|volume| volume.name == old) {
                (volume.name, volume.request) = (new.clone(), Whole::new(json!({ "Name": new }))?);
            }
            self.spec.mount_volume(&new, target)?;
            self.note(&format!(
                "has data in an anonymous volume at {target}. It gets the volume {new} there: mount that in \
                 your file, with `external: true`"
            ));
        }
        Ok(())
    }

    fn keep_with_data(&mut self, per_host: &BTreeSet<&str>) -> Result<(), ParseError> {
        let mut written = Vec::from_iter(self.spec.mounts().iter().map(|mount| Mount::clone(mount)));
        written.retain(Mount::is_written);
        let is_folder = |mount: &Mount| match mount.kind {
            MountKind::Volume => {
                mount.driver_options().and_then(|options| options.get("o")).is_some_and(|flags| flags.contains("bind"))
            }
            MountKind::Other => !is_system_path(&mount.source),
        };
        let is_volume = |mount: &Mount| mount.kind == MountKind::Volume && mount.driver_options().is_none();
        let pinned = self.pinned()?;
        // skep keeps a task with a volume that has one home. For other data the spec must say it.
        if pinned != self.spec
            && written.iter().any(|mount| is_folder(mount) || per_host.contains(mount.source.as_str()))
        {
            let added = pinned.constraints()[self.spec.constraints().len()..].join(",");
            self.spec = pinned.clone();
            self.spec.set_label(KEPT_CONSTRAINTS_LABEL, &added)?;
            self.note("writes to data that is on its present hosts, and gets a constraint for them");
        }
        if !self.hosts.is_empty() {
            let request = if written.iter().any(is_volume) { pinned } else { self.spec.clone() };
            self.plan.specs_for_return.push(Object { id: self.service.id.clone(), request });
        }
        let is_shared = |mount: &Mount| is_volume(mount) && !mount.source.contains("{{");
        if self.containers.len() > 1 && self.hosts.len() == 1 && written.iter().any(is_shared) {
            self.spec.set_label(REPLICAS_LABEL, "together")?;
        }
        self.keep_sharing(&written)?;
        for slot in written.iter().filter(|mount| mount.source.contains(".Task.Slot")) {
            for (position, container) in &self.containers {
                let used = container.volumes().find(|mount| mount.destination == slot.target).map(|mount| &mount.name);
                for volume in self.plan.hosts[*position].volumes.iter_mut().filter(|volume| used == Some(&volume.name))
                {
                    volume.also_returns_to.clone_from(&self.hosts);
                }
            }
        }
        Ok(())
    }

    /// Gives the consent that skep needs for data that the service shares already.
    fn keep_sharing(&mut self, written: &[Mount]) -> Result<(), ParseError> {
        let stack = |service: &Service| service.spec.labels.get(STACK_LABEL).cloned().unwrap_or_default();
        let strangers = self.survey.services.iter().filter(|other| stack(other) != stack(self.service));
        let theirs =
            BTreeSet::from_iter(strangers.flat_map(|other| other.spec.mounts()).map(|mount| mount.source.as_str()));
        let own = written.iter().map(|mount| mount.source.as_str()).filter(|source| !is_system_path(source));
        let shared = Vec::from_iter(own.filter(|source| theirs.contains(source))).join(",");
        if !shared.is_empty() && !stack(self.service).is_empty() {
            self.spec.set_label(LEAVE_LABEL, &shared)?;
        }
        let container = self.spec.container().clone();
        let program = ContainerSpec {
            image: container.image,
            command: container.command,
            args: container.args,
            ..ContainerSpec::default()
        };
        let has_replicas = self.spec.replicas().is_some_and(|replicas| replicas > 1);
        if has_replicas && database::is_server(&program) && !self.spec.labels.contains_key(REPLICAS_LABEL) {
            self.spec.set_label(REPLICAS_LABEL, "apart")?;
        }
        Ok(())
    }

    /// The spec with constraints for the hosts on which it runs now.
    fn pinned(&self) -> Result<Whole<ServiceSpec>, ParseError> {
        let mut spec = self.spec.clone();
        let names_node = |constraint: &String| {
            ["node.id==", "node.hostname=="].iter().any(|key| constraint.replace(' ', "").starts_with(key))
        };
        if self.hosts.is_empty()
            || self.hosts.len() == self.plan.hosts.len()
            || spec.constraints().iter().any(names_node)
        {
            return Ok(spec);
        }
        for (position, host) in self.plan.hosts.iter().enumerate() {
            let operator = match (self.hosts.len(), self.hosts.contains(&position)) {
                (1, true) => "==",
                (2.., false) => "!=",
                _ => continue,
            };
            spec.add_constraint(&format!("node.id {operator} {}", host.node_id))?;
        }
        Ok(spec)
    }
}
