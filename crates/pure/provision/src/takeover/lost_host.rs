//! Lets a migration from Docker Swarm (`skep takeover`) continue after one of the hosts has died.
//!
//! A service whose data is on the dead host gets a placement constraint, so that the service does not start on another
//! host without its data.

use std::collections::BTreeSet;

use skep_model::data::volume::mounts::SCOPE_LABEL;

use super::types::{HostPlan, Plan, Record, Stage};
use crate::docker::{Service, ServiceStatus};
use crate::host::Facts;

impl Plan {
    /// Returns a host's position. Cloned servers can have the same name, so its address counts first.
    pub fn position_of(&self, facts: &Facts) -> Option<usize> {
        let named = || self.hosts.iter().enumerate().filter(|(_, host)| host.hostname == facts.hostname);
        let has_address = |host: &HostPlan| host.address.parse().is_ok_and(|own| facts.addresses.contains(&own));
        named().find(|(_, host)| has_address(host)).or(named().next()).map(|(position, _)| position)
    }
}

impl HostPlan {
    /// Returns a sentence for each service that had tasks on this host, and lacks some now.
    pub fn lacking_services(&self, services_with_status: &[Service]) -> Vec<String> {
        let lack = |service: &Service| {
            let ServiceStatus { running_tasks: running, desired_tasks: desired } = service.service_status;
            let had_tasks = self.tasks.get(&service.spec.name).is_some_and(|tasks| *tasks > 0);
            (had_tasks && running < desired).then(|| format!("{} runs {running} of {desired} tasks", service.spec.name))
        };
        services_with_status.iter().filter_map(lack).collect()
    }
}

impl Record {
    /// Returns a host's position in its own record, if this newer one has come to an end without it.
    pub fn left_out(&self, own: &Self, facts: &Facts) -> Option<usize> {
        let has_ended = matches!(self.stage, Stage::Returned | Stage::Done | Stage::Finished);
        let position = own.plan.position_of(facts)?;
        let is_missing = self.plan.hosts.iter().all(|host| host.node_id != own.plan.hosts[position].node_id);
        (has_ended && is_missing && own.stage != Stage::Returned).then_some(position)
    }

    /// Adds a host that was left out, and has followed.
    pub fn take_in(&mut self, mut host: HostPlan) {
        // These are positions in its own record.
        host.volumes.iter_mut().for_each(|volume| volume.also_returns_to.clear());
        self.plan.left_out.retain(|name| *name != host.hostname);
        self.plan.hosts.push(host);
        self.serial += 1;
    }

    /// Removes a host, and puts a manager first. Returns sentences for the user.
    pub fn leave_out(&mut self, position: usize) -> Result<Vec<String>, String> {
        let plan = &mut self.plan;
        let mut order = Vec::from_iter((0..plan.hosts.len()).filter(|other| *other != position));
        let manager = order
            .iter()
            .position(|other| plan.hosts[*other].is_manager())
            .ok_or("the only manager cannot be left out")?;
        order.swap(0, manager);
        let moved = |old: &usize| order.iter().position(|other| other == old);
        let lost = plan.hosts[position].clone();
        let is_copying = matches!(self.stage, Stage::Returning(_));
        if let Stage::Returning(transfers) | Stage::PuttingBack(transfers) = &mut self.stage {
            transfers.retain(|transfer| transfer.to != position);
            for transfer in transfers {
                if is_copying && transfer.from == position {
                    return Err(format!(
                        "the newest data of the volume {} is on {}: start it",
                        transfer.volume, lost.hostname
                    ));
                }
                [transfer.from, transfer.to] = [transfer.from, transfer.to].map(|old| moved(&old).unwrap_or(0));
            }
        }
        plan.left_out.push(lost.hostname.clone());
        plan.hosts = order.iter().map(|old| plan.hosts[*old].clone()).collect();
        for volume in plan.hosts.iter_mut().flat_map(|host| &mut host.volumes) {
            volume.also_returns_to = volume.also_returns_to.iter().filter_map(moved).collect();
        }
        for (service, running) in &mut plan.running {
            *running = running.saturating_sub(lost.tasks.get(service).copied().unwrap_or(0));
        }

        let has_data_there = |source: &str| {
            let mut own = lost.volumes.iter().filter(|volume| {
                volume.source.is_some() && volume.request.labels.get(SCOPE_LABEL).is_none_or(|scope| scope != "node")
            });
            own.any(|volume| {
                source.split_once("{{").map_or(volume.name == source, |(start, _)| volume.name.starts_with(start))
            })
        };
        let constraint = format!("node.id == {}", lost.node_id);
        let mut sentences = BTreeSet::from([format!(
            "{} is left out, and its data stays there. If it comes back, run this command without --leave-out, \
             and with {} in the manager's place.",
            lost.hostname, lost.destination
        )]);
        for service in
            plan.objects.services.iter_mut().chain(&mut plan.specs_for_return).map(|service| &mut service.request)
        {
            if service.mode.global.is_none() && service.mounts().iter().any(|mount| has_data_there(&mount.source)) {
                service.add_constraint(&constraint).map_err(|error| error.to_string())?;
                plan.running.remove(&service.name);
                sentences.insert(format!(
                    "The service {} has its data there. The constraint '{constraint}' keeps it from starting empty.",
                    service.name
                ));
            }
        }
        Ok(sentences.into_iter().collect())
    }
}
