//! Makes the protected ports of a revision private (see [`crate::protected_ports`]). One that is open already stays so,
//! because somebody may rely on it, and a deploy then needs an address for it.

use std::collections::BTreeSet;

use skep_model::deploys::stack::Content;
use skep_model::services::service::PortConfig;
use skep_store::Format;

use super::present::Present;
use crate::denied::{Denied, Result};
use crate::protected_ports::{PortJudge, ProtectedPort, make_private};

/// Returns the protected ports that are open without an address, each with the name of its service.
fn open_ports(present: &Present<'_>, content: &Content) -> Vec<(String, ProtectedPort)> {
    let judge = PortJudge::with_coming(present.view, content.services.values().map(|entry| &entry.spec).collect());
    let entries = content.services.iter();
    let open = entries.flat_map(|(name, entry)| {
        judge.open(&entry.spec, &entry.open_ports).into_iter().map(|found| (name.clone(), found))
    });
    open.collect()
}

fn has_same_numbers(one: &PortConfig, other: &PortConfig) -> bool {
    (one.published_port, one.target_port) == (other.published_port, other.target_port)
}

/// Keeps the ports private whose route names a middleware that is gone, such as one that another stack has lent.
fn keep_private(present: &Present<'_>, content: &mut Content) {
    let mut kept = Vec::new();
    let judge = PortJudge::with_coming(present.view, content.services.values().map(|entry| &entry.spec).collect());
    for (name, entry) in &content.services {
        let live = present.live_spec(name).into_iter().flat_map(|live| &live.endpoint);
        let private = Vec::from_iter(live.flat_map(|endpoint| &endpoint.ports).filter(|port| port.is_on_loopback()));
        let opening = entry.spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports).filter(|port| {
            let has_no_address = port.host_ip.is_none() && !entry.open_ports.contains(&port.target_port);
            has_no_address && private.iter().any(|known| has_same_numbers(known, port))
        });
        let guarded = opening.filter(|port| judge.possibly_guarded(&entry.spec).contains(&port.target_port));
        kept.extend(guarded.map(|port| (name.clone(), port.clone())));
    }
    drop(judge);
    for (name, port) in kept {
        if let Some(entry) = content.services.get_mut(&name) {
            make_private(&mut entry.spec, &port);
        }
    }
}

/// Returns a remark on each port that was not private before.
pub(super) fn close(present: &Present<'_>, content: &mut Content) -> Vec<String> {
    keep_private(present, content);
    let (judge, mut remarks) = (PortJudge::of(present.view), Vec::new());
    for (name, found) in open_ports(present, content) {
        let live = present.live_spec(&name);
        let open_now = live.map(|live| judge.open_by_accident(present.view, live)).unwrap_or_default();
        let Some(entry) = content.services.get_mut(&name) else { continue };
        if open_now.iter().any(|open| has_same_numbers(&open.port, &found.port)) {
            continue;
        }
        make_private(&mut entry.spec, &found.port);
        let mut live_ports = live.iter().flat_map(|live| &live.endpoint).flat_map(|endpoint| &endpoint.ports);
        if !live_ports.any(|port| port.is_on_loopback() && has_same_numbers(port, &found.port)) {
            remarks.push(found.says_private(entry.spec.short_name()));
        }
    }
    remarks
}

/// Refuses the ports of the deployed services that [`close`] has left open.
pub(super) fn check(present: &Present<'_>, content: &Content, deployed: &BTreeSet<String>) -> Result<()> {
    let Some((name, found)) = open_ports(present, content).into_iter().find(|(name, _)| deployed.contains(name)) else {
        return Ok(());
    };
    Err(Denied::BadRequest(format!(
        "port {}, and is open to everybody now. Give it an address in the Compose file: {} makes it private, and {} \
         keeps it open",
        found.describe(content.services[&name].spec.short_name()),
        found.at("127.0.0.1"),
        found.at("0.0.0.0")
    )))
}

/// Managers of 0.4.0 cannot store which ports are open on purpose.
pub(super) fn leave_out_purposes(present: &Present<'_>, content: &mut Content) {
    if present.view.format() < Format::FIFTH {
        content.services.values_mut().for_each(|entry| entry.open_ports.clear());
    }
}
