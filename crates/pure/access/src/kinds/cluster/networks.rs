//! Creates and removes networks of the swarm: overlays, and networks that each node makes for itself.

use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::validate;
use skep_model::error::RpcCode;
use skep_model::networking::network::{
    DualStack, IPV6_MTU, MTU_OPTION, NETWORK_KEY_BYTES, Network, NetworkKeys, NetworkSpec, SubnetChoice, no_pool_for,
    subnet6,
};
use skep_model::nodes::cluster::address_pools;
use skep_model::{ErrorKind, Labels, NetworkId};
use skep_store::{Batch, Change, Format, Refused, View};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::FactRequest;
use crate::request::Request;

/// Smallest MTU of a link that carries IPv4 (RFC 791), and the largest MTU of a container's link.
const IPV4_MTU: u32 = 68;
const LARGEST_MTU: u32 = 65535;

pub(crate) fn create(request: &Request<'_>, spec: &NetworkSpec, default_options: &Labels) -> Result<Admitted> {
    request.authorize(|operator| operator.may_create_network(spec))?;
    if local_name(request, &spec.name)? == Some(&spec.name) {
        return Err(Denied::Store(Refused::NameConflict(format!("network with name {} already exists", spec.name))));
    }
    let id = NetworkId::from_bits(request.facts.id);
    let network = new_network(request, id.clone(), spec, default_options)?;
    let admitted = request.admit(vec![Change::CreateNetwork(Box::new(network))]).creating(&id);
    Ok(Admitted { batch: with_format(admitted.batch), ..admitted })
}

/// A leader of an older release would take a subnet that gives only a size for an address.
pub(in crate::kinds) fn with_format(batch: Batch) -> Batch {
    let is_by_size = |change: &Change| {
        let Change::CreateNetwork(network) = change else { return false };
        is_unspecified4(&network.spec) || is_unspecified6(&network.spec)
    };
    if batch.changes.iter().any(is_by_size) { batch.needing(Format::FOURTH) } else { batch }
}

fn is_unspecified4(spec: &NetworkSpec) -> bool {
    spec.subnet.is_some_and(|subnet| subnet.addr().is_unspecified())
}

fn is_unspecified6(spec: &NetworkSpec) -> bool {
    spec.pool6.as_ref().is_some_and(|pool| pool.subnet.addr().is_unspecified())
}

/// Validates a network that the caller may create. An encrypted one takes the random keys among the facts.
pub(in crate::kinds) fn new_network(
    request: &Request<'_>,
    id: NetworkId,
    spec: &NetworkSpec,
    default_options: &Labels,
) -> Result<Network> {
    let mut spec = spec.clone();
    for (name, value) in default_options {
        spec.driver_options.entry(name.clone()).or_insert_with(|| value.clone());
    }
    validate::name(&spec.name)?;
    if spec.driver.is_empty() {
        spec.driver = "overlay".into();
    }
    if !spec.is_node_local() {
        check_overlay(&spec)?;
        check_sizes(request.view, &id, &spec)?;
    }
    if spec.ingress && spec.attachable {
        return Err(Denied::Invalid("ingress network cannot be attachable".into()));
    }
    if spec.ingress && request.view.ingress_network().is_some() {
        let text = "ingress network already exists".into();
        return Err(Denied::Rpc { code: RpcCode::AlreadyExists, text, kind: ErrorKind::Conflict });
    }
    let [current, next] = request.facts.keys.map(|key| SecretBytes(key[..NETWORK_KEY_BYTES].to_vec()));
    let keys = spec.is_encrypted().then(|| NetworkKeys::new(current, next, request.facts.now));
    Ok(Network { keys, ..Network::new(id, spec) })
}

/// The batch needs no guard, because a network's labels never change.
pub(crate) fn remove(request: &Request<'_>, reference: &str) -> Result<Admitted> {
    let network = request.view.find_network(reference)?;
    request.authorize(|operator| operator.owns(&network.spec.labels))?;
    Ok(request.admit(vec![Change::RemoveNetwork { network_id: network.id.clone() }]))
}

/// Returns the name of the network of this host that `reference` names, if there is one.
pub(in crate::kinds) fn local_name<'a>(request: &Request<'a>, reference: &str) -> Result<Option<&'a str>> {
    let known = request.facts.local_networks.get(reference);
    known.map(Option::as_deref).ok_or_else(|| Denied::Lacks(FactRequest::FindLocalNetworks(vec![reference.to_owned()])))
}

fn check_overlay(spec: &NetworkSpec) -> Result<()> {
    if spec.driver != "overlay" {
        return Err(Denied::NotImplemented("a swarm network with a driver other than overlay, bridge and macvlan"));
    }
    check_options(spec)?;
    if spec.ipv6 { check_ipv6(spec) } else { Ok(()) }
}

/// Rejects a subnet by size that the allocator could never give.
fn check_sizes(view: &View, id: &NetworkId, spec: &NetworkSpec) -> Result<()> {
    let has_addresses4 = spec.gateway.is_some() || spec.ip_range.is_some() || !spec.auxiliary.is_empty();
    let has_addresses6 = spec.pool6.as_ref().is_some_and(|pool| pool.gateway.is_some() || !pool.auxiliary.is_empty());
    if (is_unspecified4(spec) && has_addresses4) || (is_unspecified6(spec) && has_addresses6) {
        let text = "a subnet that gives only a size takes no gateway, ip-range or auxiliary address: name the subnet";
        return Err(Denied::Invalid(text.to_owned()));
    }
    let (pools, _) = address_pools(view.cluster().map(|cluster| &**cluster));
    if let SubnetChoice::OfSize(size) = SubnetChoice::of(spec.subnet)
        && pools.iter().all(|pool| pool.prefix_len() > size)
    {
        return Err(Denied::Invalid(no_pool_for(size)));
    }
    subnet6(id, spec.pool6.as_ref()).map(drop).map_err(Denied::Invalid)
}

/// Rejects driver options that hosts could not apply or would ignore.
fn check_options(spec: &NetworkSpec) -> Result<()> {
    spec.vxlan_id().map_err(Denied::Invalid)?;
    let Some(text) = spec.driver_options.get(MTU_OPTION) else { return Ok(()) };
    match text.parse::<u32>() {
        Ok(0 | IPV4_MTU..=LARGEST_MTU) => Ok(()),
        Ok(_) | Err(_) => Err(Denied::Invalid(format!(
            "failed to parse {MTU_OPTION} value: {text} (it is a number from {IPV4_MTU} to {LARGEST_MTU})"
        ))),
    }
}

/// Rejects IPv6 settings that an overlay cannot have, because its IPv6 addresses are derived from the IPv4 ones.
fn check_ipv6(spec: &NetworkSpec) -> Result<()> {
    if spec.ingress {
        return Err(Denied::NotImplemented("IPv6 on the ingress network"));
    }
    let asked = spec.driver_options.get(MTU_OPTION).and_then(|text| text.parse::<u32>().ok());
    if let Some(mtu) = asked.filter(|mtu| (1..IPV6_MTU).contains(mtu)) {
        return Err(Denied::Invalid(format!("invalid MTU {mtu}: IPv6 needs at least {IPV6_MTU}")));
    }
    let Some(pool) = &spec.pool6 else { return Ok(()) };
    if pool.ip_range.is_some() {
        return Err(Denied::NotImplemented("an IPv6 ip-range on an overlay network (the IPv4 one holds for both)"));
    }
    if pool.subnet.prefix_len() > DualStack::LONGEST_PREFIX {
        let (subnet, longest) = (pool.subnet, DualStack::LONGEST_PREFIX);
        return Err(Denied::Invalid(format!(
            "invalid network config:\nIPv6 subnet {subnet} of an overlay network is too small: its prefix may have {longest} \
             bits"
        )));
    }
    Ok(())
}
