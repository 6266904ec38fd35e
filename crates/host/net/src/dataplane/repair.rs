//! Repairs the network configuration in the kernel after another program has changed it.
//!
//! First, each part of the data plane forgets the objects that it has created but that are now missing in the kernel.
//! Then the last network plan (the wanted state) is applied again, which recreates those objects. So a repair creates
//! only what `apply` creates. This module must not know what a plan is for.

use super::{ApplyReport, State};

impl State {
    /// Returns whether the rules in the host's namespace are in force and unchanged.
    pub(super) fn has_host_rules(&mut self) -> bool {
        let members = self.member_filter.as_mut().is_none_or(|there| there.has_rules().unwrap_or(false));
        let gateway = self.gateway.as_mut().is_none_or(|(_, gateway)| gateway.has_rules().unwrap_or(false));
        members && gateway && self.mesh.as_mut().is_none_or(|(_, mesh)| mesh.has_rules().unwrap_or(false))
    }

    pub(super) fn repair(&mut self) -> ApplyReport {
        let mut report = ApplyReport::default();
        if self.first_apply {
            return report;
        }
        if let Some(member_filter) = &mut self.member_filter {
            report.note(member_filter.recheck().map(|()| 0), || "check the rules against non-members".to_owned());
        }
        self.recheck_overlays(&mut report);
        self.ensure_overlays(&mut report);
        self.reattach_containers(&mut report);
        // Rules come last, because some are bound to an interface that may just have been created again.
        for container in self.containers.values_mut() {
            report.note(container.recheck().map(|()| 0), || "check a container's rules".to_owned());
        }
        if let Some((_, mesh)) = &mut self.mesh {
            report.note(mesh.recheck().map(|()| 0), || "check the mesh".to_owned());
        }
        if let Some((_, gateway)) = &mut self.gateway {
            report.note(gateway.recheck().map(|()| 0), || "check the pods' gateway".to_owned());
        }
        let plan = self.plan.clone();
        let mut report = self.finish(&plan, report);
        self.chain_used_services(&mut report);
        report
    }

    /// Gives containers on large networks the chains of the services that they have used. This is no repair, so its
    /// changes are not counted.
    fn chain_used_services(&mut self, report: &mut ApplyReport) {
        if report.failures.is_empty() {
            let repairs = report.changes;
            self.learn_used(report);
            self.update_containers(report);
            report.changes = repairs;
        }
    }

    fn recheck_overlays(&mut self, report: &mut ApplyReport) {
        let mut lost = Vec::new();
        for (id, overlay) in &mut self.overlays {
            match overlay.recheck() {
                Ok(true) => {}
                Ok(false) => lost.push(id.clone()),
                Err(error) => report.failures.push(format!("failed to check overlay network {id}: {error}")),
            }
        }
        for id in lost {
            self.overlays.remove(&id);
        }
    }

    fn reattach_containers(&mut self, report: &mut ApplyReport) {
        for (id, container) in &mut self.containers {
            let before = report.changes;
            for (network_id, connection) in &container.connections {
                let Some(overlay) = self.overlays.get(network_id) else { continue };
                let attached = connection.attach(overlay, id.short(), &container.namespace);
                report.note(attached, || format!("connect container {} again", id.short()));
            }
            if report.changes > before {
                container.forget_return_route();
            }
        }
    }
}
