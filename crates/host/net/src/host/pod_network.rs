//! Sets up the host's firewall rules for its role as the gateway of Kubernetes pods. It also runs a DNS resolver for
//! the pods that use the host's own network.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ipnet::Ipv4Net;
use skep_model::NetworkId;
use skep_model::networking::network::GWBRIDGE_NETWORK_NAME;
use skep_os::{blocking, locked};

use super::{Host, HostResolver, PodLink, State, failed_to};
use crate::bridge::{Stored, rules};
use crate::dns::{self, Redirect, Resolver, Sockets};
use crate::error::{Context, Result};
use crate::nft::{Family, NftSocket, remove_others};
use crate::pod_gateway::{self, host_id};
use crate::sandbox::HostNames;

/// A pod on the host's network starts after this time even without its plan: a leader of an earlier release sends none.
const PLAN_TIMEOUT: Duration = Duration::from_secs(5);

impl State {
    pub(super) fn pod_subnet(&self) -> Option<Ipv4Net> {
        if let PodLink::Present(subnet) = self.pod_link { Some(subnet) } else { None }
    }

    /// The pods' link has the options of `docker_gwbridge`, which is the way out of all other tasks.
    pub(super) fn bridges(&self, tag: &str) -> Vec<rules::Bridge> {
        let mut bridges = Vec::from_iter(self.networks.all().filter_map(Stored::rules));
        let subnet = match self.pod_link {
            PodLink::Absent | PodLink::Barred => return bridges,
            PodLink::Planned => None,
            PodLink::Present(subnet) => Some(subnet),
        };
        let link = pod_gateway::link_name(tag);
        bridges.push(match self.networks.named(GWBRIDGE_NETWORK_NAME).and_then(Stored::rules) {
            Some(options) => rules::Bridge { link, subnet, ..options },
            None => rules::Bridge { link, subnet, source: None, internal: false, masquerade: true },
        });
        bridges
    }
}

impl Host {
    /// Fits the rules of bridges to the pods' link. Call it before and after a plan with this subnet is applied.
    pub(crate) async fn follow_pod_link(self: &Arc<Self>, planned: Option<Ipv4Net>, peers: &[Ipv4Addr]) -> Result<()> {
        let known = self.state().pod_link;
        if known != PodLink::Barred && known != planned.map_or(PodLink::Absent, PodLink::Present) {
            let (host, peers) = (Arc::clone(self), peers.to_vec());
            blocking(move || host.change_pod_link(known, planned, &peers)).await?;
        }
        let has_rules = matches!(self.state().pod_link, PodLink::Planned | PodLink::Present(_));
        self.dataplane.may_be_gateway.store(has_rules, Ordering::Relaxed);
        Ok(())
    }

    fn change_pod_link(&self, known: PodLink, planned: Option<Ipv4Net>, peers: &[Ipv4Addr]) -> Result<()> {
        let tag = &self.config.tag;
        let failed = || "examine the host for the pods' gateway".to_owned();
        let link = match (pod_gateway::subnet(&self.namespace, tag).context(failed)?, planned) {
            (Some(subnet), _) => PodLink::Present(subnet),
            (None, None) => PodLink::Absent,
            (None, Some(subnet)) => match self.obstacle_to_pod_link(subnet, peers).context(failed)? {
                None => PodLink::Planned,
                Some(reason) => {
                    tracing::warn!(
                        reason,
                        "pods get a second address, and those on the host's network reach no Service"
                    );
                    PodLink::Barred
                }
            },
        };
        let mut state = self.state();
        state.pod_link = link;
        state.sync_firewall(tag).inspect_err(|_| state.pod_link = known)?;
        drop(state);
        self.join_firewalld();
        Ok(())
    }

    /// Starts or ends the host's resolver. `wanted` has the pods' network and the address of `kube-dns`.
    pub(crate) async fn follow_host_resolver(self: &Arc<Self>, wanted: Option<(&NetworkId, Ipv4Addr)>) -> Result<()> {
        match (&*locked(&self.host_resolver), wanted) {
            (HostResolver::Absent, None) => return Ok(()),
            (HostResolver::Running(network, _), Some((id, _))) if network == id => return Ok(()),
            _ => {}
        }
        self.stop_host_resolver().await;
        let host = Arc::clone(self);
        let Some((network, kube_dns)) = wanted else {
            blocking(move || host.remove_host_resolver()).await?;
            *locked(&self.host_resolver) = HostResolver::Absent;
            return Ok(());
        };
        let failed = || "start the resolver for pods on the host's network".to_owned();
        let redirect = Redirect::of_host(&self.config.tag, kube_dns);
        let sockets = blocking(move || Sockets::open(&host.namespace, &host_id(), &host.keeper, redirect)).await;
        let names = Arc::new(HostNames {
            zones: Arc::clone(&self.zones),
            network: network.clone(),
            answer: self.config.answer,
            host: Arc::clone(&self.resolv),
        });
        let resolver = Resolver::start(sockets.context(failed)?, names, self.forwarder.clone(), Box::pin(async {}));
        *locked(&self.host_resolver) = HostResolver::Running(network.clone(), resolver.context(failed)?);
        Ok(())
    }

    /// Its sockets and rules stay.
    pub(super) async fn stop_host_resolver(&self) {
        let before = std::mem::replace(&mut *locked(&self.host_resolver), HostResolver::Unknown);
        if let HostResolver::Running(_, resolver) = before {
            resolver.stop().await;
        }
    }

    fn remove_host_resolver(&self) -> Result<()> {
        Sockets::release(&self.keeper, &|id| id == host_id().as_str());
        let table = dns::host_table(&self.config.tag);
        let removed =
            NftSocket::open(self.namespace.fd()).and_then(|mut nft| remove_others(&mut nft, Family::Ip, &table, ""));
        removed.map(drop).map_err(failed_to("remove the rules of the host's resolver"))
    }

    /// Blocks. Restores the resolver's rules if another program has removed them, and then returns true.
    pub(super) fn restore_host_redirect(&self) -> Result<bool> {
        let HostResolver::Running(_, resolver) = &*locked(&self.host_resolver) else { return Ok(false) };
        resolver.ports().restore_redirect(&self.namespace).context(|| "restore the host's resolver".to_owned())
    }

    /// Waits until a pod on the host's network can reach Services and resolve their names.
    pub(super) async fn await_host_services(&self) {
        let mut overlays = self.overlays.subscribe();
        let planned = overlays.wait_for(|overlays| overlays.values().any(|overlay| overlay.has_host_pods));
        let _ = tokio::time::timeout(PLAN_TIMEOUT, planned).await;
    }
}
