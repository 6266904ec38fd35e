//! The rules that a container has only on the network of Kubernetes' pods: the ports of Services, and its firewall.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use skep_model::kubernetes::policies::PodFirewall;
use skep_model::plan::{OverlayPlan, ServicePort};

use crate::balance::ports;
use crate::balance::rings::Rings;
use crate::nft::Table;
use crate::pod_firewall;

#[derive(Debug, Default)]
pub(super) struct PodRules {
    is_prepared: bool,
    rings: Rings<ServicePort>,
    firewall: PodFirewall,
}

impl PodRules {
    /// `own` is the container's address. Returns Services' addresses, each with a backend that has left it.
    pub(super) fn update(
        &mut self,
        table: &mut Table,
        overlay: &OverlayPlan,
        own: Ipv4Addr,
        seed: usize,
    ) -> BTreeSet<(Ipv4Addr, Ipv4Addr)> {
        if !std::mem::replace(&mut self.is_prepared, true) {
            ports::prepare(table, own, overlay.subnet.unwrap_or_default());
        }
        let unrestricted = PodFirewall::default();
        let firewall = overlay.pods.firewalls.get(&own).unwrap_or(&unrestricted);
        // A pod that the plan has lost may still run, and keeps its firewall.
        if overlay.local.contains(&own) && *firewall != self.firewall {
            pod_firewall::write(table, firewall);
            self.firewall = firewall.clone();
        }
        let changes = self.rings.update(table, overlay.pods.ports.iter().map(|(port, ring)| (*port, ring)), |_| seed);
        changes.dropped.into_iter().map(|(port, backend)| (port.address, backend.address)).collect()
    }
}
