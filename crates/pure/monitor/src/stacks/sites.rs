//! Lists the routes of a service, and checks whether a domain's DNS records point to the swarm.

use std::collections::BTreeSet;
use std::net::IpAddr;

use skep_model::monitoring::overview::RouteRow;
use skep_routes::config::{Config, Router};
use skep_store::View;

use crate::health::stopped;
use crate::urls::{front_page, rank};

/// A rule that is served on several entry points has one row, with the HTTPS address if there is one.
pub(super) fn routes(config: &Config, service: &str) -> Vec<RouteRow> {
    let mut routers = Vec::from_iter(config.routers.iter().filter(|router| router.owner == service));
    routers.sort_by_key(|router| (&router.rule_text, rank(config, router)));
    routers.dedup_by_key(|router| router.rule_text.clone());
    let problem = config.problems.iter().find(|problem| problem.owner == service);
    let problem = problem.map_or("The proxy does not serve it.".to_owned(), |problem| stopped(&problem.text));
    let describe = |router: &Router| RouteRow {
        rule: router.rule_text.clone(),
        url: front_page(config, router).unwrap_or_default(),
        problem: if router.service.is_some() { String::new() } else { problem.clone() },
    };
    routers.into_iter().map(describe).collect()
}

/// Says whether all addresses of a domain are those of nodes, and explains it.
pub fn judge_domain(view: &View, domain: &str, found: &BTreeSet<IpAddr>) -> (bool, String) {
    const MAX_NAMED: usize = 5;
    let list = |addresses: &BTreeSet<IpAddr>| {
        Vec::from_iter(addresses.iter().take(MAX_NAMED).map(IpAddr::to_string)).join(", ")
    };
    let own = BTreeSet::from_iter(view.nodes().filter_map(|node| node.status.address));
    let (others, nodes) = (list(&(found - &own)), list(&own));
    if found.is_empty() {
        (
            false,
            format!(
                "DNS gives no address for {domain}. Add an A record with a node's public address. The nodes have {nodes}."
            ),
        )
    } else if others.is_empty() {
        (true, format!("{domain} leads to this swarm: {}.", list(found)))
    } else {
        let advice = "That is right only for a balancer, or for a node's other address.";
        (false, format!("{domain} leads to {others}, and the nodes have {nodes}. {advice}"))
    }
}
