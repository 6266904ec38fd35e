//! Checks whether a host can safely become the gateway of its Kubernetes pods. For example, the pods' subnet must not
//! overlap the host's LAN.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use skep_model::networking::network::GWBRIDGE_NETWORK_NAME;

use super::Host;
use crate::link::{Namespace, Route};
use crate::nft::expr::{SetRef, Verdict};
use crate::nft::read::{ExprInfo, RuleInfo};
use crate::nft::{Expr, Family, NftError, NftSocket};
use crate::pod_gateway::LINK_PREFIX;

/// The beginnings of the tables that programs write. firewalld is told of the pods' link.
const GENERATED_TABLES: [&str; 4] = ["skep-", "docker-bridges", "firewalld", "nat"];

impl Host {
    /// Blocks. Returns the reason in words, with its remedy.
    pub(super) fn obstacle_to_pod_link(&self, subnet: Ipv4Net, peers: &[Ipv4Addr]) -> io::Result<Option<String>> {
        let links = self.namespace.links();
        let mut needed = peers.to_vec();
        needed.extend(links.addresses()?.iter().map(|(_, own)| own.addr()));
        needed.extend(self.resolv.direct().servers.iter().filter_map(|server| server.parse::<Ipv4Addr>().ok()));
        if needed.iter().any(|address| subnet.contains(address))
            || links.routes()?.iter().any(|route| hides(subnet, route))
        {
            return Ok(Some(format!("the host uses the pods' subnet {subnet}: free it, and restart the daemon")));
        }
        let of_tasks = self.state().networks.named(GWBRIDGE_NETWORK_NAME).and_then(|stored| stored.network.subnet);
        let values = values_in_admins_rules(&self.namespace).map_err(io::Error::other)?;
        if names(&values, GWBRIDGE_NETWORK_NAME, of_tasks) && !names(&values, LINK_PREFIX, Some(subnet)) {
            return Ok(Some(format!(
                "the host's firewall has rules for {GWBRIDGE_NETWORK_NAME}: add their like for the interfaces \
                 {LINK_PREFIX}* or for {subnet}, and restart the daemon"
            )));
        }
        Ok(None)
    }
}

/// A wider route through a router does not count, because clouds have one for all of 10.0.0.0/8.
fn hides(subnet: Ipv4Net, route: &Route) -> bool {
    const WIDEST_LAN: u8 = 8;
    let needs_neighbour = match route.gateway {
        Some(router) => subnet.contains(&router),
        None => route.destination.prefix_len() >= WIDEST_LAN && route.destination.contains(&subnet),
    };
    needs_neighbour || subnet.contains(&route.destination)
}

/// A rule has a subnet as its first address, or as the whole bytes of its prefix.
fn names(values: &BTreeSet<Vec<u8>>, link: &str, subnet: Option<Ipv4Net>) -> bool {
    let has_subnet = subnet.is_some_and(|subnet| {
        let bytes = subnet.network().octets();
        values.contains(&bytes[..]) || values.contains(&bytes[..usize::from(subnet.prefix_len().div_ceil(8))])
    });
    has_subnet || values.iter().any(|value| value.starts_with(link.as_bytes()))
}

/// The values with which the admin's rules compare packets.
fn values_in_admins_rules(host: &Namespace) -> Result<BTreeSet<Vec<u8>>, NftError> {
    let mut nft = NftSocket::open(host.fd())?;
    let mut values = BTreeSet::new();
    for family in [Family::Ip, Family::Inet] {
        let mut tables = nft.tables(family, "")?;
        tables.retain(|table| !GENERATED_TABLES.iter().any(|prefix| table.starts_with(prefix)));
        for table in tables {
            let rules = nft.rules(family, &table, None)?.into_iter().filter(|rule| !is_of_engine(family, rule));
            for expression in rules.flat_map(|rule| rule.expressions) {
                let (ExprInfo::Known(expression) | ExprInfo::NotIn(expression)) = expression else { continue };
                match expression {
                    Expr::Cmp { value, .. } => _ = values.insert(value),
                    Expr::Lookup { set: SetRef::Named(set), .. } => {
                        values.extend(nft.set_elements(family, &table, &set)?.into_iter().map(|element| element.key));
                    }
                    _ => {}
                }
            }
        }
    }
    Ok(values)
}

/// Whether the rule is in one of the chains that skep or a former dockerd writes.
fn is_of_engine(family: Family, rule: &RuleInfo) -> bool {
    let is_generated = ["SKEP-", "DOCKER", "FORWARD"].iter().any(|prefix| rule.chain.starts_with(prefix));
    family == Family::Ip && is_generated && rule.chain != "DOCKER-USER" && !is_admins_block(rule)
}

/// dockerd's only block in `FORWARD` is that from a bridge to itself, which names the bridge twice.
fn is_admins_block(rule: &RuleInfo) -> bool {
    let blocks = rule.expressions.iter().any(|expression| match expression {
        ExprInfo::Other(name) => name == "target REJECT",
        known => matches!(known, ExprInfo::Known(Expr::Verdict(Verdict::Drop) | Expr::Reject(_))),
    });
    let names_bridge = |expression: &&ExprInfo| match expression {
        ExprInfo::Known(Expr::Cmp { value, .. }) => value.starts_with(GWBRIDGE_NETWORK_NAME.as_bytes()),
        _ => false,
    };
    rule.chain == "FORWARD" && blocks && rule.expressions.iter().filter(names_bridge).count() < 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pods_subnet_hides_a_lan_but_no_wide_route() {
        let hidden = |destination: &str, router: &str| {
            let route = Route {
                destination: destination.parse().unwrap(),
                gateway: router.parse().ok(),
                link: None,
                table: None,
            };
            hides("10.244.0.0/16".parse().unwrap(), &route)
        };
        assert!(hidden("10.244.3.0/24", "192.0.2.1") && hidden("10.0.0.0/8", "") && hidden("0.0.0.0/0", "10.244.0.1"));
        assert!(!hidden("10.0.0.0/8", "10.0.0.1") && !hidden("0.0.0.0/1", ""));
    }

    #[test]
    fn a_rule_names_a_link_by_its_name_or_its_subnet() {
        let values: [&[u8]; 5] = [b"pod-", &[10, 244], &[10, 244, 0, 0], &[10], b"podman0"];
        let named = values.map(|value| names(&[value.to_vec()].into(), LINK_PREFIX, "10.244.0.0/16".parse().ok()));
        assert_eq!(named, [true, true, true, false, false]);
    }
}
