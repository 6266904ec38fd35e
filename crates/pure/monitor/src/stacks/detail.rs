//! Describes one stack in detail: its services with their dependencies, routes and mounts, and its volumes.

use std::collections::{BTreeMap, BTreeSet};

use skep_control::routing::Routing;
use skep_model::Timestamp;
use skep_model::deploys::stack::{Condition, Content, Gate, Stack};
use skep_model::monitoring::overview::{
    GateRow, MountRow, ServiceRow, StackDetail, StackMember, StackVolume, Tone, VolumeRow, VolumeState,
};
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::services::storage::{data_folder, holds_data, host_path};
use skep_model::services::task::{Mount, MountKind};
use skep_routes::config::Config;
use skep_store::View;

use super::{depths, exists, revision, row};
use crate::health::{Deploy, health};
use crate::rows::hostname;
use crate::services::{image, ports, service_row};

/// Leaves `rollback_to` and `may_deploy` to the caller. Returns `None` if there is no such stack.
pub fn detail(view: &View, name: &str, now: Timestamp) -> Option<StackDetail> {
    if !exists(view, name) {
        return None;
    }
    let stack = view.get::<Stack>(name);
    let deploy = stack.as_ref().map(|stack| Deploy::of(view, stack, now));
    let live = view.services_of(name).map(|service| (&**service, service_row(view, service, deploy.as_ref(), now)));
    let live = Vec::from_iter(live);
    let nothing = Content::default();
    let newest = stack.as_ref().and_then(|stack| revision(view, name, stack.spec.wanted));
    let content = newest.map_or(&nothing, |revision| &revision.spec.content);
    let routing = Routing::of(view);
    let parts = Parts { view, stack: name, content, depths: depths(content), routes: routing.config(view) };

    let mut services = Vec::from_iter(live.iter().map(|(service, row)| parts.running(service, row.clone())));
    let present = BTreeSet::from_iter(live.iter().map(|(_, row)| &row.name));
    for (service_name, service) in content.services.iter().filter(|(name, _)| !present.contains(name)) {
        let Some(health) = deploy.as_ref().and_then(|deploy| deploy.of_pending(service_name)) else { continue };
        let (image, mode) = (image(&service.spec.task), service.spec.mode.into());
        let name = service_name.clone();
        let row = ServiceRow { name, stack: parts.stack.to_owned(), image, mode, health, ..ServiceRow::default() };
        services.push(parts.declared(&service.spec, row));
    }
    services.sort_by(|left, right| (left.depth, &left.short_name).cmp(&(right.depth, &right.short_name)));
    let kept = if view.is_taken_down(name) { view.volumes_of_stack(name) } else { BTreeSet::new() };
    let volumes = crate::volumes::rows(view, now).into_iter().map(|row| volume(row, &services));
    let volumes = volumes.filter(|volume| !volume.services.is_empty() || kept.contains(&volume.name)).collect();
    let stack = row(view, name, &Vec::from_iter(&live));
    Some(StackDetail { stack, services, volumes, ..StackDetail::default() })
}

struct Parts<'a> {
    view: &'a View,
    stack: &'a str,
    /// The content of the newest revision.
    content: &'a Content,
    depths: BTreeMap<&'a str, u32>,
    routes: &'a Config,
}

impl Parts<'_> {
    fn running(&self, service: &Service, row: ServiceRow) -> StackMember {
        let view = self.view;
        let tasks = || view.tasks_of_service(&service.id);
        let live = tasks().filter(|task| task.is_live());
        let nodes = BTreeSet::from_iter(live.filter_map(|task| Some(hostname(view, task.node_id.as_ref()?))));
        let lost = tasks().filter(|task| view.is_lost(task) && !task.status.state.is_terminal());
        StackMember {
            id: service.id.to_string(),
            routes: super::sites::routes(self.routes, &service.spec.name),
            ports: ports(self.view, service),
            private_ports: skep_access::protected_ports::PortJudge::of(view).private(&service.spec),
            nodes: Vec::from_iter(nodes),
            lost_tasks: lost.map(|task| task.id.to_string()).collect(),
            ..self.declared(&service.spec, row)
        }
    }

    /// Describes the parts that need only the spec.
    fn declared(&self, spec: &ServiceSpec, row: ServiceRow) -> StackMember {
        let (view, task) = (self.view, &spec.task);
        let short_name = spec.name.strip_prefix(self.stack).and_then(|rest| rest.strip_prefix('_'));
        let gates = self.content.services.get(&spec.name).into_iter().flat_map(|service| &service.gates);
        let networks = spec.networks().iter().map(|attachment| {
            view.find_network(&attachment.target).map_or(&attachment.target, |network| &network.spec.name).clone()
        });
        let secrets = task.containers().flat_map(|container| &container.secrets);
        let configs = task.containers().flat_map(|container| &container.configs);
        let shipped = task.containers().flat_map(|container| &container.shipped);
        let shipped = shipped.filter(|files| !files.is_seed).map(|files| MountRow {
            kind: "files".to_owned(),
            source: String::new(),
            target: files.target.clone(),
            read_only: true,
            data: String::new(),
        });
        StackMember {
            short_name: short_name.unwrap_or(&spec.name).to_owned(),
            service: row,
            depth: self.depths.get(spec.name.as_str()).copied().unwrap_or_default(),
            gates: gates.map(gate).collect(),
            networks: networks.collect(),
            mounts: distinct(task.mounts().map(mount).chain(shipped)),
            secrets: distinct(secrets.map(|used| used.secret_name.clone())),
            configs: distinct(configs.map(|used| used.config_name.clone())),
            ..StackMember::default()
        }
    }
}

fn gate(gate: &Gate) -> GateRow {
    let condition = match gate.condition {
        Condition::Started => "started",
        Condition::Healthy => "healthy",
        Condition::Completed => "completed",
    };
    GateRow { service: gate.service.clone(), condition: condition.to_owned() }
}

/// Keeps the first of equal items, because the containers of a pod often use the same ones.
fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut kept = Vec::new();
    for item in items {
        if !kept.contains(&item) {
            kept.push(item);
        }
    }
    kept
}

fn mount(mount: &Mount) -> MountRow {
    let kind = match mount.kind {
        MountKind::Bind => "bind",
        MountKind::Volume => "volume",
        MountKind::Tmpfs => "tmpfs",
        MountKind::Image => "image",
    };
    // The data of a volume with `o=bind` is in a folder of the host, and the backup status lists that folder.
    let data = match host_path(mount) {
        Some(_) => data_folder(mount),
        None => holds_data(mount).then(|| mount.source.clone()),
    };
    MountRow {
        kind: kind.to_owned(),
        source: mount.source.clone(),
        target: mount.target.clone(),
        read_only: mount.read_only,
        data: data.unwrap_or_default(),
    }
}

fn volume(row: VolumeRow, members: &[StackMember]) -> StackVolume {
    let users = members.iter().filter(|member| row.users.iter().any(|user| user.service_id == member.id));
    let services = Vec::from_iter(users.map(|member| member.service.name.clone()));
    let tone = match row.state {
        _ if row.failing => Tone::Bad,
        VolumeState::Ready | VolumeState::EveryHost => Tone::Good,
        VolumeState::Moving | VolumeState::Preparing => Tone::Busy,
        _ => Tone::Idle,
    };
    let health = health(row.state.as_str().into(), tone, row.summary);
    StackVolume { name: row.name, health, home: row.home, bytes: row.bytes, services }
}
