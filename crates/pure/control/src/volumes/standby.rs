//! Chooses the node for a *standby*: a periodically updated copy of a volume on a second node (ADR 0031). Volumes that
//! a task mounts together get their standbys on the same node.
//!
//! This module also fails over to the standby when the volume's own node goes down, if the label
//! `skep.volume.standby.promote` allows that.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::data::volume::{Failover, Origin, Standby, Volume};
use skep_model::deploys::validate::stop_after;
use skep_model::nodes::node::{Availability, Node, NodeState};
use skep_model::services::task::{MountKind, Task};
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use super::folders::Folders;
use super::markers::twins;
use super::policies::{self, StandbyRequest};
use super::record::{Record, Records, is_ready, report};
use super::uses::{Group, Uses, can_keep, volumes_of};
use crate::fit::Destinations;
use crate::only_writer::killed_within;
use crate::plan::Plan;

/// Time for which a standby's node may be down before another node gets the standby.
const OUTAGE_AWAITED: Duration = Duration::from_hours(1);
/// Time for which an automatic promotion is shown.
const FAILOVER_SHOWN: Duration = Duration::from_hours(24);
/// A copy whose time is further ahead of the leader's clock than this has an unknown age.
const CLOCK_MARGIN: Duration = Duration::from_secs(10);

pub(super) fn advance(plan: &mut Plan, uses: &Uses, records: &mut Records) {
    let (view, now) = (plan.view().clone(), plan.now());
    let mut destinations = Destinations::new(&view);
    for group in uses.groups(&view) {
        plan.part(group.part(), |plan| {
            let mut volumes = records.with_home(&*group.names);
            for volume in &mut volumes {
                volume.status.failover.take_if(|failover| failover.at.believed(now).plus(FAILOVER_SHOWN) <= now);
                volume.status.lacks_standby = None;
                if is_in_the_way(volume) {
                    volume.retire_standby(now);
                }
            }
            match policies::for_standby(&view, uses, &group) {
                // The volumes that had their standby together keep it together, although no task joins them now.
                Some(_) if group.uses.is_empty() && volumes.iter().all(|volume| shares_standby(&view, volume)) => {
                    volumes.iter_mut().for_each(|volume| leave_group(records, volume))
                }

                // The labels that asked for this standby went before the swarm could store them.
                None if group.uses.is_empty() && group.names.iter().all(|name| view.protection(name).is_none()) => {
                    volumes.iter_mut().for_each(|volume| leave_group(records, volume))
                }
                None => volumes.iter_mut().for_each(|volume| volume.retire_standby(now)),
                // A promotion would start the tasks on an empty folder.
                Some(_) if volumes.iter().any(|volume| volume.tie_to_host().is_some()) => {
                    for volume in &mut volumes {
                        volume.retire_standby(now);
                        volume.status.lacks_standby = Some("its services also use a folder of the host".to_owned());
                    }
                }
                Some(requested) if volumes.iter().all(|volume| volume.is_at_hand(&view)) => {
                    provide(plan, &group, &requested, &mut volumes, &mut destinations);
                }
                // The second copy has the writes that a standby lacks.
                Some(_) if volumes.iter().any(|volume| volume.status.replication.pair.is_some()) => {}
                Some(requested) => fail_over(plan, &group, &requested, &mut volumes),
            }
            records.replace(volumes);
        });
    }
}

fn shares_standby(view: &View, volume: &Record) -> bool {
    volume.status.standby.as_ref().is_some_and(|standby| standby.group.len() > 1 && view.node(&standby.node).is_some())
}

/// Whether the volume itself is on the standby's node, or on its way there.
fn is_in_the_way(volume: &Record) -> bool {
    let Some(standby) = &volume.status.standby else { return false };
    let target = volume.status.moving.as_ref().map(|moving| &moving.to);
    volume.status.home.node().into_iter().chain(target).any(|node| *node == standby.node)
}

/// Drops from an unused volume's group the members that have gone on without it.
fn leave_group(records: &Records, volume: &mut Record) {
    let group_of = |name: &str| Some(&records.get(name)?.status.standby.as_ref()?.group);
    if let Some(standby) = &mut volume.status.standby {
        standby.group.retain(|member| group_of(member).is_some_and(|group| group.contains(&volume.name)));
    }
}

/// The node that has all the volumes, unless one is moving.
fn resting_home(volumes: &[Record]) -> Option<&NodeId> {
    let home = volumes.first()?.status.home.node()?;
    let rests = |volume: &Record| volume.status.home.node() == Some(home) && volume.status.moving.is_none();
    volumes.iter().all(rests).then_some(home)
}

/// Keeps the standby's node if it still fits, or chooses another. A standby on a node that no longer fits is better
/// than none.
fn provide(
    plan: &mut Plan,
    group: &Group<'_>,
    requested: &StandbyRequest,
    volumes: &mut [Record],
    destinations: &mut Destinations<'_>,
) {
    let (view, now) = (plan.view().clone(), plan.now());
    let Some(home) = resting_home(volumes) else { return };
    let present = volumes.iter().find_map(|volume| view.node(&volume.status.standby.as_ref()?.node));
    let folders = Folders::of(&view, group, Some(home));
    let has_folders = |node: &NodeId| folders.refusal(node).is_none();
    let node = match present {
        Some(node) if can_keep(group)(node) && !is_given_up(plan, node) => {
            let others = if has_folders(&node.id) { Vec::new() } else { ranked(&view, group, home, destinations) };
            others.into_iter().find(has_folders).or(Some(node.id.clone()))
        }
        _ => {
            let others = ranked(&view, group, home, destinations);
            let best = others.iter().find(|node| has_folders(node)).or(others.first());
            best.or(present.map(|node| &node.id)).cloned()
        }
    };
    let names = BTreeSet::from_iter(volumes.iter().map(|volume| volume.name.clone()));
    for volume in volumes {
        if volume.status.standby.as_ref().map(|standby| &standby.node) != node.as_ref() {
            volume.retire_standby(now);
        }
        let Some(node) = node.clone() else {
            volume.status.lacks_standby = Some("no other node can run all services that use it".to_owned());
            continue;
        };
        volume.status.lacks_standby = folders.refusal(&node);
        let (epoch, since) = match &volume.status.standby {
            Some(standby) => (standby.epoch, standby.since),
            None => (volume.status.next_epoch(), now),
        };
        let (group, every, max_pause) = (names.clone(), requested.every, requested.max_pause);
        volume.status.standby = Some(Standby { node, epoch, group, every, max_pause, since });
    }
}

fn is_given_up(plan: &mut Plan, node: &Node) -> bool {
    if node.status.state != NodeState::Down {
        return false;
    }
    let awaited_until = plan.at_the_latest(node.status.since).plus(OUTAGE_AWAITED);
    node.status.has_left() || plan.has_come(awaited_until)
}

/// The nodes that could run the group's services, those with the fewest standbys first.
pub(super) fn ranked(
    view: &View,
    group: &Group<'_>,
    home: &NodeId,
    destinations: &mut Destinations<'_>,
) -> Vec<NodeId> {
    let standbys_on = |node: &NodeId| {
        let standbys = view.all::<Volume>().filter_map(|volume| volume.status.standby.as_ref());
        standbys.filter(|standby| standby.node == *node).count()
    };
    let fits = |node: &NodeId| view.node(node).is_some_and(|node| can_keep(group)(node));
    let nodes = destinations.ranked(&group.slots()).into_iter();
    let others = nodes.filter(|node| node != home && is_ready(view, node) && report(view, node).is_some());
    let mut fitting = Vec::from_iter(others.filter(fits));
    fitting.sort_by_cached_key(standbys_on);
    fitting
}

/// Promotes the standby if a label allows it, the home's tasks have surely stopped, and the copy lacks no more of
/// their writes than the label says.
fn fail_over(plan: &mut Plan, group: &Group<'_>, requested: &StandbyRequest, volumes: &mut [Record]) {
    let (view, now) = (plan.view().clone(), plan.now());
    let is_wanted = group.uses.iter().any(|used| used.slot.is_some());
    let Some(greatest_loss) = requested.promote_within.filter(|_| is_wanted) else { return };
    let Some(home) = resting_home(volumes).filter(|home| view.is_node_lost(home)).and_then(|home| view.node(home))
    else {
        return;
    };
    let Some((node, moment)) = whole_copy(&view, volumes).filter(|(node, _)| can_take_over(&view, group, node)) else {
        return;
    };
    // The home may be back under another id, with all its writes. Only a user can tell.
    if volumes.iter().any(|volume| !twins(&view, volume).is_empty()) {
        return;
    }
    let Some(lease) = longest_lease(&view, group, &home.id) else { return };
    let last_write = home.status.since.plus(lease);
    if last_write.since(moment) > greatest_loss || moment > now.plus(CLOCK_MARGIN) {
        return;
    }
    if !plan.has_come(plan.at_the_latest(home.status.since).plus(killed_within(lease))) {
        return;
    }
    for volume in volumes {
        let Some(marker) = volume.standby().map(|(_, marker)| marker) else { continue };
        volume.spec.move_to = None;
        volume.status.promote(node.clone(), Origin::SetAside(marker.key()));
        volume.status.failover = Some(Failover { at: now, from: home.id.clone(), moment });
    }
}

/// The longest `stop-after` of the group's services and of their tasks on the home. `None` if any of them lacks it.
fn longest_lease(view: &View, group: &Group<'_>, home: &NodeId) -> Option<Duration> {
    let may_write = |task: &Task| match view.service(&task.service_id) {
        Some(_) => volumes_of(view, task).iter().any(|volume| group.names.contains(volume.name)),
        None => group.names.iter().any(|name| may_write_to(task, name)),
    };
    let tasks = view.tasks_of_node(home).filter(|task| task.may_be_running() && may_write(task));
    let of_services = group.services().into_iter().map(|service| stop_after(&service.spec.labels).ok().flatten());
    let mut leases = tasks.map(|task| task.stop_after()).chain(of_services);
    leases.try_fold(Duration::ZERO, |longest, lease| Some(longest.max(lease?)))
}

/// Whether a task that is being removed must stay in the store for [`longest_lease`]: it may still write on a home that
/// is cut off and has a standby.
pub(crate) fn bars_promotion(plan: &mut Plan, task: &Task) -> bool {
    let view = plan.view().clone();
    let Some(node) = task.node_id.as_ref().and_then(|node| view.node(node)) else { return false };
    if node.status.state != NodeState::Down || !task.may_be_running() {
        return false;
    }
    let mut at_home = view.all::<Volume>().filter(|volume| volume.status.home.node() == Some(&node.id));
    let may_write = at_home.any(|volume| volume.status.standby.is_some() && may_write_to(task, volume.name));
    let killed_at = task.stop_after().map(|lease| plan.at_the_latest(node.status.since).plus(killed_within(lease)));
    may_write && !node.status.has_left() && killed_at.is_none_or(|at| !plan.has_come(at))
}

/// Without the task's service, a template or a claim may stand for any volume.
fn may_write_to(task: &Task, volume: &str) -> bool {
    let mut written = task.spec.mounts().filter(|mount| mount.kind == MountKind::Volume && !mount.read_only);
    written.any(|mount| mount.source == volume || mount.source.contains("{{") || task.spec.pod.is_some())
}

/// The node and the moment of the standby, if it has all the volumes at the same moment.
fn whole_copy(view: &View, volumes: &[Record]) -> Option<(NodeId, Timestamp)> {
    let mut copies = volumes.iter().map(|volume| {
        let (node, marker) = volume.standby()?;
        Some((node.clone(), report(view, node)?.standby(&volume.name, &marker)?.moment?))
    });
    let first = copies.next()??;
    copies.all(|copy| copy.as_ref() == Some(&first)).then_some(first)
}

fn can_take_over(view: &View, group: &Group<'_>, node: &NodeId) -> bool {
    let is_fit = |node: &Node| node.spec.availability == Availability::Active && group.fits()(node);
    let has_folders = Folders::of(view, group, None).refusal(node).is_none();
    has_folders && is_ready(view, node) && view.node(node).is_some_and(|node| is_fit(node))
}
