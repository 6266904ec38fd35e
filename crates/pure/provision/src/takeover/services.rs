//! Prepares the spec of each Docker service for the migration to skep (`skep takeover`), and for a possible return to
//! Docker.
//!
//! A spec is changed only if the service would otherwise lose its data or its ports.

use std::collections::BTreeSet;

use serde_json::{Value, json};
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
use crate::json::{items, name, push, text};

pub(super) fn running_tasks(service: &Value, tasks: &[Value]) -> usize {
    let own = tasks.iter().filter(|task| task["ServiceID"] == service["ID"]);
    own.filter(|task| {
        task["Status"]["State"] == "running" && task["DesiredState"] != "shutdown" && task["DesiredState"] != "remove"
    })
    .count()
}

fn is_other_proxy(service: &Value) -> bool {
    let container = &service["Spec"]["TaskTemplate"]["ContainerSpec"];
    let words = items(&container["Command"]).iter().chain(items(&container["Args"])).map(text);
    OtherProxy::of(text(&container["Image"]), words).is_some()
}

fn mounts_of(service: &Value) -> &[Value] {
    items(&service["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"])
}

struct Draft<'a> {
    survey: &'a Survey,
    service: &'a Value,
    /// Its running containers, each with the position of its host.
    containers: Vec<(usize, &'a Value)>,
    hosts: BTreeSet<usize>,
    spec: Value,
    plan: &'a mut Plan,
}

pub(super) fn add_all(survey: &Survey, per_host: &BTreeSet<&str>, plan: &mut Plan) {
    let mut services = Vec::from_iter(&survey.services);
    // Another proxy must have its ports before the labels of other services start skep's own proxy.
    services.sort_by_key(|service| {
        (items(&service["Endpoint"]["Ports"]).is_empty(), !is_other_proxy(service), name(service))
    });
    for service in services {
        let containers = Vec::from_iter(
            volumes::running(survey).filter(|(_, container)| volumes::service_of(container) == service["ID"].as_str()),
        );
        let mut hosts = BTreeSet::new();
        for (position, _) in &containers {
            hosts.insert(*position);
            *plan.hosts[*position].tasks.entry(name(service).to_owned()).or_default() += 1;
        }
        let mounts = mounts_of(service);
        if hosts.is_empty() {
            let has_data = |host: &HostPlan| {
                host.volumes.iter().any(|volume| mounts.iter().any(|mount| mount["Source"] == volume.name))
            };
            hosts.extend((0..plan.hosts.len()).filter(|position| has_data(&plan.hosts[*position])));
        }
        let is_owned = |other: &Value, mount: &Value| {
            other["Spec"]["Mode"]["Replicated"].is_object()
                && mounts_of(other)
                    .iter()
                    .any(|own| own["Type"] == "volume" && own["ReadOnly"] != true && own["Source"] == mount["Source"])
        };
        if mounts
            .iter()
            .any(|mount| !is_owned(service, mount) && survey.services.iter().any(|other| is_owned(other, mount)))
        {
            plan.guests.insert(text(&service["ID"]).to_owned());
        }
        let mut draft = Draft { survey, service, containers, hosts, spec: service["Spec"].clone(), plan };
        draft.check();
        draft.keep_ended();
        draft.keep_ports();
        draft.name_anonymous_volumes();
        if service["Spec"]["Mode"]["Replicated"].is_object() {
            draft.keep_with_data(per_host);
        }
        if service["JobStatus"].is_object() {
            draft.spec["Labels"][JOB_COMPLETED_LABEL] = "true".into();
        }
        let request = draft.spec;
        plan.objects.services.push(Object { id: text(&service["ID"]).to_owned(), request });
        plan.running.insert(name(service).to_owned(), running_tasks(service, &survey.tasks));
    }
}

impl<'a> Draft<'a> {
    fn mounts(&self) -> &'a [Value] {
        mounts_of(self.service)
    }

    fn note(&mut self, text: &str) {
        self.plan.remarks.notes.push(format!("The service {} {text}.", name(self.service)));
    }

    fn check(&mut self) {
        let sources = Vec::from_iter(self.mounts().iter().map(|mount| text(&mount["Source"])));
        let is_updating = matches!(text(&self.service["UpdateStatus"]["State"]), "updating" | "rollback_started");
        let refusals = [
            (
                self.service["JobStatus"].is_object() && !self.containers.is_empty(),
                "the job is running. Wait for its end",
            ),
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
            .extend(refusals.map(|(_, reason)| format!("service {}: {reason}", name(self.service))));
        if self.plan.hosts.iter().any(|host| sources.iter().any(|source| is_within(source, &host.docker_root))) {
            self.note("mounts dockerd's files, which no longer change: point it to skep's data root afterwards");
        }
        if self.service["UpdateStatus"]["State"] == "paused" {
            self.note("has an update that has failed. All of its tasks start with that new spec");
        }
    }

    /// A migration or a seed is often a service that is not restarted. It must not run a second time.
    fn keep_ended(&mut self) {
        let given = &self.service["Spec"];
        if !self.containers.is_empty() || given["Mode"]["Replicated"]["Replicas"] == 0 {
            return;
        }
        let tasks = self.survey.tasks.iter().filter(|task| task["ServiceID"] == self.service["ID"]);
        let state = tasks.max_by_key(|task| text(&task["CreatedAt"])).map_or("", |task| text(&task["Status"]["State"]));
        let has_ended = matches!(
            (text(&given["TaskTemplate"]["RestartPolicy"]["Condition"]), state),
            ("none", "complete" | "failed") | ("on-failure", "complete")
        );
        if self.service["JobStatus"].is_object() {
            if state != "complete" {
                self.note("is a job that has not completed. It runs again only at its next update");
            }
        } else if has_ended && given["Mode"]["Replicated"].is_object() {
            self.spec["Mode"]["Replicated"]["Replicas"] = 0.into();
            self.note("has run to its end. It gets 0 replicas, so that it does not run again");
        } else {
            self.note("has no running task now. skep will start it, and the takeover does not wait for that");
        }
    }

    /// Docker has the ports that it chose only beside the spec.
    fn keep_ports(&mut self) {
        let is_chosen = |port: &Value| port["PublishedPort"].is_null() && port["PublishMode"] != "host";
        if items(&self.service["Spec"]["EndpointSpec"]["Ports"]).iter().any(is_chosen) {
            self.spec["EndpointSpec"]["Ports"] = self.service["Endpoint"]["Ports"].clone();
        }
    }

    /// A new task gets new anonymous volumes, so a database without a named one would start empty.
    fn name_anonymous_volumes(&mut self) {
        let Some(&(position, container)) = self.containers.first() else { return };
        let mut mounts = Vec::from_iter(volumes::mounted(container));
        mounts.sort_by_key(|mount| text(&mount["Destination"]));
        for mount in mounts {
            let (old, target) = (name(mount), text(&mount["Destination"]));
            let is_named = self.mounts().iter().any(|given| given["Source"] == old);
            if !is_generated_name(old) || is_named || !self.survey.hosts[position].filled.contains_key(old) {
                continue;
            }
            if self.service["Spec"]["Mode"]["Replicated"]["Replicas"] != 1 {
                self.note(&format!(
                    "starts with empty anonymous volumes at {target}, as after any restart. \
                    The old ones are copied, and unused"
                ));
                continue;
            }
            let new = format!("{}_{old:.12}", name(self.service));
            for volume in self.plan.hosts[position].volumes.iter_mut().filter(|volume| volume.name == old) {
                (volume.name, volume.request) = (new.clone(), json!({ "Name": new }));
            }
            let list = &mut self.spec["TaskTemplate"]["ContainerSpec"]["Mounts"];
            *list = items(list).iter().filter(|given| given["Target"] != target).cloned().collect();
            push(list, json!({ "Type": "volume", "Source": new, "Target": target }));
            self.note(&format!(
                "has data in an anonymous volume at {target}. It gets the volume {new} there: mount that in \
                 your file, with `external: true`"
            ));
        }
    }

    fn keep_with_data(&mut self, per_host: &BTreeSet<&str>) {
        let mounts = self.spec.pointer("/TaskTemplate/ContainerSpec/Mounts").map(items).unwrap_or_default().to_vec();
        let written = Vec::from_iter(
            mounts.iter().filter(|mount| mount["ReadOnly"] != true && !text(&mount["Source"]).is_empty()),
        );
        let is_folder = |mount: &&Value| match text(&mount["Type"]) {
            "volume" => text(&mount["VolumeOptions"]["DriverConfig"]["Options"]["o"]).contains("bind"),
            _ => !is_system_path(text(&mount["Source"])),
        };
        let is_volume =
            |mount: &&Value| mount["Type"] == "volume" && mount["VolumeOptions"]["DriverConfig"]["Options"].is_null();
        let pinned = self.pinned();
        // skep keeps a task with a volume that has one home. For other data the spec must say it.
        if pinned != self.spec
            && written.iter().any(|mount| is_folder(mount) || per_host.contains(text(&mount["Source"])))
        {
            let constraints = |spec: &Value| items(&spec["TaskTemplate"]["Placement"]["Constraints"]).to_vec();
            let added = constraints(&pinned).split_off(constraints(&self.spec).len());
            self.spec = pinned.clone();
            self.spec["Labels"][KEPT_CONSTRAINTS_LABEL] = Vec::from_iter(added.iter().map(text)).join(",").into();
            self.note("writes to data that is on its present hosts, and gets a constraint for them");
        }
        if !self.hosts.is_empty() {
            let request = if written.iter().any(is_volume) { pinned } else { self.spec.clone() };
            self.plan.specs_for_return.push(Object { id: text(&self.service["ID"]).to_owned(), request });
        }
        let is_shared = |mount: &&Value| is_volume(mount) && !text(&mount["Source"]).contains("{{");
        if self.containers.len() > 1 && self.hosts.len() == 1 && written.iter().any(is_shared) {
            self.spec["Labels"][REPLICAS_LABEL] = "together".into();
        }
        self.keep_sharing(&written);
        for slot in written.iter().filter(|mount| text(&mount["Source"]).contains(".Task.Slot")) {
            for (position, container) in &self.containers {
                let used = volumes::mounted(container).find(|mount| mount["Destination"] == slot["Target"]).map(name);
                for volume in self.plan.hosts[*position].volumes.iter_mut().filter(|volume| used == Some(&volume.name))
                {
                    volume.also_returns_to.clone_from(&self.hosts);
                }
            }
        }
    }

    /// Gives the consent that skep needs for data that the service shares already.
    fn keep_sharing(&mut self, written: &[&Value]) {
        let stack = |service: &Value| text(&service["Spec"]["Labels"][STACK_LABEL]).to_owned();
        let strangers = self.survey.services.iter().filter(|other| stack(other) != stack(self.service));
        let theirs = BTreeSet::from_iter(strangers.flat_map(mounts_of).map(|mount| text(&mount["Source"])));
        let own = written.iter().map(|mount| text(&mount["Source"])).filter(|source| !is_system_path(source));
        let shared = Vec::from_iter(own.filter(|source| theirs.contains(source))).join(",");
        if !shared.is_empty() && !stack(self.service).is_empty() {
            self.spec["Labels"][LEAVE_LABEL] = shared.into();
        }
        let container = &self.spec["TaskTemplate"]["ContainerSpec"];
        let words = |key: &str| items(&container[key]).iter().map(|word| text(word).to_owned()).collect();
        let image = text(&container["Image"]).to_owned();
        let program =
            ContainerSpec { image, command: words("Command"), args: words("Args"), ..ContainerSpec::default() };
        let has_replicas = self.spec["Mode"]["Replicated"]["Replicas"].as_u64().is_some_and(|replicas| replicas > 1);
        if has_replicas && database::is_server(&program) && self.spec["Labels"][REPLICAS_LABEL].is_null() {
            self.spec["Labels"][REPLICAS_LABEL] = "apart".into();
        }
    }

    /// The spec with constraints for the hosts on which it runs now.
    fn pinned(&self) -> Value {
        let mut spec = self.spec.clone();
        let names_node = |constraint: &Value| {
            ["node.id==", "node.hostname=="].iter().any(|key| text(constraint).replace(' ', "").starts_with(key))
        };
        if self.hosts.is_empty()
            || self.hosts.len() == self.plan.hosts.len()
            || items(&spec["TaskTemplate"]["Placement"]["Constraints"]).iter().any(names_node)
        {
            return spec;
        }
        for (position, host) in self.plan.hosts.iter().enumerate() {
            let operator = match (self.hosts.len(), self.hosts.contains(&position)) {
                (1, true) => "==",
                (2.., false) => "!=",
                _ => continue,
            };
            push(
                &mut spec["TaskTemplate"]["Placement"]["Constraints"],
                format!("node.id {operator} {}", host.node_id).into(),
            );
        }
        spec
    }
}
