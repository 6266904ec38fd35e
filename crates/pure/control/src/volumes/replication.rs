//! The leader's side of replicated volumes, which DRBD mirrors between two hosts (ADR 0054). The leader maintains the
//! two block copies, and decides which copy continues after a failure.
//!
//! - `phases` is the state machine of a volume's two copies.
//! - `arbiter` chooses the copy that continues after a failure.
//! - `seconds` finds a node for the second copy, and `links` connects the two copies.
//! - `conversion` turns a volume's folder into a block device, and back.
//! - `adoption` starts replication from a copy that the volume's record does not list.
//!
//! The sibling modules `copy_orders` and `pairs` only read the records. The hosts' side is
//! `agent::volumes::replication`.

mod adoption;
mod arbiter;
mod conversion;
mod links;
mod phases;
mod seconds;

use skep_access::block_copies::unfit_for_copies;
use skep_model::data::volume::Home;
use skep_model::data::volume::replication::labels::COPIES_LABEL;
use skep_store::{Format, View};

use super::folders::Folders;
use super::pairs;
use super::record::{Record, Records};
use super::uses::{Group, Uses, can_keep};
use crate::ctx::IdSource;
use crate::plan::Plan;

/// Runs before the moves, which hand a volume over once its copies are in sync.
pub(super) fn advance(plan: &mut Plan, uses: &Uses, records: &mut Records, ids: &mut dyn IdSource) {
    let view = plan.view().clone();
    if view.format() < Format::THIRD {
        return;
    }
    let with_copies = pairs::names_with_copies(&view);
    let mut names = Vec::new();
    for volume in records.iter_mut() {
        follow_labels(uses, volume);
        let is_concerned = !volume.status.replication.is_empty() || with_copies.contains(volume.name.as_str());
        if is_concerned && volume.home().is_some() {
            names.push(volume.name.clone());
        }
    }
    for name in names {
        plan.part(uses.part(&name), |plan| {
            let Some(mut volume) = records.get(&name).cloned() else { return };
            let group = uses.group(&view, &name);
            adoption::follow_reports(&view, &mut volume, plan.now());
            volume.status.replication.problem = pairs::outdated_record(&view, &volume);
            if volume.status.replication.problem.is_none() {
                conversion::advance(plan, uses, records, &group, &mut volume);
                phases::advance(plan, records, &group, &mut volume, ids);
                volume.status.replication.problem = problem(&view, records, &group, &volume);
            }
            records.replace(vec![volume]);
        });
    }
}

fn follow_labels(uses: &Uses, volume: &mut Record) {
    let status = &mut volume.status;
    let replication = &mut status.replication;
    let home = status.home.node();
    if home.is_none() || replication.pair.as_ref().is_some_and(|pair| Some(&pair.home.node) != home) {
        replication.end();
    }
    // A volume that a user has removed begins anew.
    let earlier = if status.home == Home::Unused { None } else { replication.requested };
    let requested = pairs::asked(uses, &volume.name).after(earlier);
    if requested != replication.requested {
        (replication.requested, replication.failure) = (requested, None);
    }
}

/// The reason why the volume is not as its labels ask, or why its tasks could not follow a takeover.
fn problem(view: &View, records: &Records, group: &Group<'_>, volume: &Record) -> Option<String> {
    let replication = &volume.status.replication;
    if let Some(failure) = &replication.failure {
        return Some(format!("its conversion has failed, and is tried again: {}", failure.reason));
    }
    let requested = replication.requested?;
    let Some(pair) = &replication.pair else { return conversion::obstacle(view, volume, requested) };
    let Some(second) = pair.second_node() else { return seconds::reason_for_none(view, records, group, pair) };
    let of_hosts = pair
        .sides()
        .find_map(|side| pairs::host_problem(view, &volume.name, side).or_else(|| unfit_for_copies(view, &side.node)));
    if let Some(reason) = of_hosts.or_else(|| pairs::link_problem(view, pair)) {
        return Some(reason);
    }
    let mut members = group.names.iter().filter_map(|name| records.get(name));
    let reason = if let Some(single) = members.find(|member| member.status.replication.requested.is_none()) {
        match single.tie_to_host() {
            Some(_) => "they also use a folder of the host; put that data into a volume".to_owned(),
            None => format!("they also use the volume {}; give it the label {COPIES_LABEL}=2", single.name),
        }
    } else if !view.node(second).is_some_and(|node| can_keep(group)(node)) {
        "it is drained, or does not meet their constraints".to_owned()
    } else {
        Folders::of(view, group, Some(&pair.home.node)).refusal(second)?
    };
    Some(format!("its tasks could not run on {}: {reason}", view.node_name(second)))
}
