//! Turns one service of production into the same service of a sealed copy, which can reach only the copy's other
//! services.
//!
//! The last step lists the privileges that are left, as it is done for operators. So a setting that the earlier steps
//! do not know keeps the stack from being sealed, and never reaches the copy.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::COMPOSE_PROJECT_LABEL;
use skep_model::deploys::validate;
use skep_model::monitoring::verdict::CHECK_LABEL;
use skep_model::networking::encryption::OverlayEncryption;
use skep_model::networking::network::{BRIDGE, ENCRYPTED_OPTION, HOST, MTU_OPTION, Network, NetworkSpec};
use skep_model::services::service::NetworkAttachmentConfig;
use skep_model::services::service::{ServiceSpec, UpdateOrder};
use skep_model::services::task::LogDriver;
use skep_model::{NetworkId, STACK_LABEL};
use skep_routes::selection::route_definitions;

use super::Sealer;
use crate::kinds::stacks::previews::services::{drop_automation, is_harmless, mark_volumes};
use crate::privilege::{Boundary, ContainerPrivilege, Privilege};

impl Sealer<'_> {
    /// The error is the rest of a sentence that begins with the service's name.
    pub(super) fn service(&mut self, original: &ServiceSpec) -> Result<ServiceSpec, String> {
        if original.workload.is_some() {
            return Err("is a Kubernetes workload".to_owned());
        }
        let mut spec = original.clone();
        spec.name = self.renamed(&original.name);
        validate::name(&spec.name).map_err(|_| "has a name that is too long for the copy".to_owned())?;
        drop_automation(&mut spec);
        self.drop_routes(original, &mut spec);
        self.drop_links_to_host(&mut spec);
        self.replace_mounts(original, &mut spec)?;
        mark_volumes(self.view, &self.copy.name, &mut spec);
        (spec.networks, spec.task.networks) = Default::default();
        self.check_privileges(&spec)?;
        spec.task.networks = self.attachments(original)?;
        Ok(spec)
    }

    /// Removes the ports and every definition of a route, so that no proxy leads visitors to the copy. The leader asks
    /// the copy's tasks for the pages of production's routes.
    fn drop_routes(&mut self, original: &ServiceSpec, spec: &mut ServiceSpec) {
        let keys = BTreeSet::from_iter(route_definitions(original).map(|(key, _)| key));
        spec.labels.retain(|key, _| !keys.contains(key.as_str()) && !key.starts_with("traefik."));
        for (_, container) in spec.task.containers_mut() {
            container.labels.retain(|key, _| !keys.contains(key.as_str()) && !key.starts_with("traefik."));
            container.env.retain(|line| !keys.contains(line.split('=').next().unwrap_or_default()));
        }
        spec.endpoint.iter_mut().for_each(|endpoint| endpoint.ports.clear());

        let Some(live) = self.view.service_named(&original.name) else { return };
        let ways_in = |spec: &ServiceSpec| {
            let routes = Vec::from_iter(route_definitions(spec).map(|(key, value)| format!("{key}={value}")));
            let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports).map(|port| port.target_port);
            (routes, BTreeSet::from_iter(ports), spec.labels.get(CHECK_LABEL).cloned())
        };
        if ways_in(&live.spec) != ways_in(original) {
            spec.labels.insert(CHECK_LABEL.to_owned(), "off".to_owned());
            let name = original.short_name();
            self.copy.notes.insert(format!("The pages of {name} are not checked on the copy, as its routes change."));
        }
    }

    /// Removes what the copy can do without: production's identity, reserved resources, priorities and remote logs.
    fn drop_links_to_host(&self, spec: &mut ServiceSpec) {
        let local_logs = || Some(LogDriver { name: "json-file".to_owned(), options: Default::default() });
        spec.labels.remove(COMPOSE_PROJECT_LABEL);
        spec.labels.insert(STACK_LABEL.to_owned(), self.copy.name.clone());
        // Two tasks at once would need more room.
        for update in spec.update.iter_mut().chain(&mut spec.rollback) {
            (update.order, update.delay) = (UpdateOrder::StopFirst, Duration::ZERO);
        }
        let task = &mut spec.task;
        task.log_driver = local_logs();
        task.placement.iter_mut().for_each(|placement| placement.max_replicas = 0);
        task.resources.iter_mut().for_each(|resources| resources.reservations = None);
        for member in task.pod.iter_mut().flat_map(|pod| &mut pod.members) {
            member.log_driver = local_logs();
            member.resources.iter_mut().for_each(|resources| resources.reservations = None);
        }
        for (_, container) in task.containers_mut() {
            container.labels.remove(COMPOSE_PROJECT_LABEL);
            container.labels.entry(STACK_LABEL.to_owned()).and_modify(|stack| stack.clone_from(&self.copy.name));
            container.oom_score_adj = container.oom_score_adj.max(0);
            if let Some(extras) = &mut container.extras {
                (extras.container_name, extras.mac_address, extras.cpu_shares) = Default::default();
            }
        }
    }

    fn check_privileges(&self, spec: &ServiceSpec) -> Result<(), String> {
        let boundary = Boundary { stacks: &[self.copy.name.clone()].into(), view: self.view };
        let is_allowed = |privilege: &Privilege<'_>| match privilege {
            // The copy has production's secrets and images on purpose.
            Privilege::Container { setting: ContainerPrivilege::Secret { .. }, .. } | Privilege::Image(_) => true,
            Privilege::Container { setting, .. } => is_harmless(setting),
            // Without the daemon's socket and a port, a proxy is a program like any other.
            Privilege::OwnProxy => true,
            _ => false,
        };
        match boundary.privileges(spec).into_iter().find(|privilege| !is_allowed(privilege)) {
            Some(privilege) => Err(format!("has {privilege}, which reaches beyond a copy")),
            None => Ok(()),
        }
    }

    /// Puts the service on an internal network for each of its networks, under all the names that it has in production.
    fn attachments(&mut self, original: &ServiceSpec) -> Result<Vec<NetworkAttachmentConfig>, String> {
        let extras = original.task.container.extras.as_ref();
        if extras.is_some_and(|extras| extras.no_network) {
            return Ok(Vec::new());
        }
        let container_name = extras.map(|extras| &extras.container_name).filter(|name| !name.is_empty());
        let attachment_to = |target: String| NetworkAttachmentConfig {
            target,
            aliases: Vec::new(),
            driver_options: Default::default(),
            address: None,
        };
        // A task without networks would get the host's bridge, which leads to the internet.
        let on_bridge = [attachment_to(BRIDGE.to_owned())];
        let asked = if original.networks().is_empty() { &on_bridge } else { original.networks() };
        let mut attachments = Vec::new();
        for attachment in asked {
            if attachment.target == HOST {
                return Err("is on the host's network".to_owned());
            }
            if let Some(address) = attachment.address {
                return Err(format!("has the fixed address {address}, which a copy cannot have"));
            }
            let names = attachment.aliases.iter().chain([&original.name]).chain(container_name);
            let aliases = BTreeSet::from_iter(names.cloned()).into_iter().collect();
            attachments
                .push(NetworkAttachmentConfig { aliases, ..attachment_to(self.network_for(&attachment.target)) });
        }
        Ok(attachments)
    }

    /// Returns the id of the copy's network that stands for one of production's.
    fn network_for(&mut self, target: &str) -> String {
        if let Some(network) = self.copy.networks.get(target) {
            return network.id.to_string();
        }
        let id = NetworkId::from_bits((self.next_id)());
        let original = self.view.find_network(target).ok();
        let mut driver_options = original.map(|network| network.spec.driver_options.clone()).unwrap_or_default();
        driver_options.retain(|key, _| [ENCRYPTED_OPTION, MTU_OPTION].contains(&key.as_str()));
        let spec = NetworkSpec {
            name: format!("{}_{}", self.copy.name, self.copy.networks.len() + 1),
            labels: [(STACK_LABEL.to_owned(), self.copy.name.clone())].into(),
            driver: "overlay".to_owned(),
            driver_options,
            internal: true,
            ..NetworkSpec::default()
        };
        // Production's data stays encrypted between hosts. The leader's decisions have no source of random keys.
        let keys = original.and_then(|network| network.keys.clone());
        let keys = keys.map(|keys| OverlayEncryption { keys, is_always: true }.keys_of(&id));
        self.copy.networks.insert(target.to_owned(), Network { keys, ..Network::new(id.clone(), spec) });
        id.to_string()
    }
}
