//! The extra nftables rules of a container on the Kubernetes pod network: load balancing for the ports of Services, and
//! the pod's firewall.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use skep_model::kubernetes::policies::PodFirewall;
use skep_model::services::service::Protocol;
use skep_model::worker::plan::{OverlayPlan, ServicePort};

use crate::balance::affinity::{self, Sticky};
use crate::balance::ports;
use crate::balance::rings::Rings;
use crate::nft::{Rule, Table};
use crate::pod_firewall;

#[derive(Debug, Default)]
pub(super) struct PodRules {
    is_prepared: bool,
    rings: Rings<ServicePort>,
    firewall: PodFirewall,
}

impl PodRules {
    /// `own` is the container's address. With `only`, just the Services at these addresses get chains.
    /// Returns Services' addresses, each with a backend that has left it.
    pub(super) fn update(
        &mut self,
        table: &mut Table,
        overlay: &OverlayPlan,
        only: Option<&BTreeSet<Ipv4Addr>>,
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
        let ports = &overlay.pods.ports;
        let sticky = overlay.pods.affinities.iter().filter_map(|(port, seconds)| {
            let matches =
                Rule::new().destination(port.address).l4proto(port.protocol.number()).destination_port(port.port);
            Some(Sticky { destination: *port, matches, ring: ports.get(port)?, seconds: *seconds })
        });
        affinity::write(table, sticky);
        let chained: Vec<_> = match only {
            Some(addresses) => addresses.iter().flat_map(|address| ports.range(ports_at(*address))).collect(),
            None => ports.iter().collect(),
        };
        let changes = self.rings.update(table, chained.into_iter().map(|(port, ring)| (*port, ring)), |_| seed);
        changes.dropped.into_iter().map(|(port, backend)| (port.address, backend.address)).collect()
    }
}

fn ports_at(address: Ipv4Addr) -> RangeInclusive<ServicePort> {
    let at = |protocol, port| ServicePort { address, protocol, port };
    at(Protocol::Tcp, 0)..=at(Protocol::Sctp, u16::MAX)
}
