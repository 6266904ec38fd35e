//! Places a task on the node that holds the task's volumes. If a volume is new, the node that is chosen for the task is
//! recorded as the holder of that volume.

use std::collections::BTreeSet;

use skep_model::NodeId;

use skep_model::data::volume::{Home, HostVolumes, Origin, Volume};
use skep_model::nodes::node::NodeState;
use skep_model::services::task::Task;
use skep_store::{Change, View};

use super::spread::Candidates;
use super::{Outcome, Placer, explain};
use crate::fit::{Refusal, Requirements, ServicePlacement};
use crate::volumes::{self, Copies, Place};

impl Placer {
    /// Returns `None` if no data decides about the task.
    pub(super) fn with_volumes(
        &mut self,
        view: &View,
        placement: &mut ServicePlacement,
        requirements: &Requirements,
        task: &Task,
    ) -> Option<Outcome> {
        if !volumes::silent_nodes(view, task).is_empty() {
            return Some(Outcome::Asks);
        }
        let place = volumes::place(view, task, &self.new_homes);
        let mut copies = Copies::of(view, task);
        copies.preferred.retain(|node| self.nodes.position(node).is_some_and(|node| placement.own[node] == 0));
        if matches!(place, Place::Anywhere) && copies.allowed.is_none() && copies.preferred.is_empty() {
            return None;
        }
        let requirements = &Requirements { with_files: copies.allowed, ..requirements.clone() };
        let (outcome, unplaced) = match place {
            Place::Anywhere => (self.anew(view, placement, requirements, task, &copies.preferred), Vec::new()),
            Place::Nowhere(reason) => return Some(Outcome::Waits(reason)),
            Place::Home { node, is_excused, volume, unplaced } => {
                let placed = self.at_home(placement, requirements, &node, is_excused);
                let waits = |refusal: String| {
                    let obstacle = volumes::obstacle(view, task);
                    Outcome::Waits(obstacle.unwrap_or_else(|| format!("the volume {volume} is on {refusal}")))
                };
                (placed.unwrap_or_else(waits), unplaced)
            }
            Place::New { constraints, preferred, unplaced } => {
                let mut requirements = requirements.clone();
                requirements.add_constraints(&constraints);
                (self.anew(view, placement, &requirements, task, &preferred), unplaced)
            }
        };
        if let Outcome::Placed(node, _) = &outcome {
            let node = &self.nodes.loads()[*node].node.id;
            self.new_homes.extend(unplaced.into_iter().map(|name| (name, node.clone())));
        }
        Some(outcome)
    }

    /// The error names the node and its refusal. A nearly full disk is none, because the task has no other place.
    fn at_home(
        &mut self,
        placement: &mut ServicePlacement,
        requirements: &Requirements,
        home: &NodeId,
        is_excused: bool,
    ) -> Result<Outcome, String> {
        let node = self.nodes.position(home).ok_or_else(|| format!("{home}, which was removed"))?;
        let (mut load, mut checked) = (self.nodes.loads()[node].clone(), requirements.clone());
        // The task has no other place, so the other service has to move.
        checked.relation = None;
        if is_excused {
            load.open = load.node.status.state == NodeState::Ready;
            checked.constraints.clear();
            checked.pod = None;
        }
        match checked.refusal(&load, placement.own[node]) {
            None | Some(Refusal::Disk) => Ok(Outcome::Placed(node, self.nodes.place(node, placement, requirements))),
            Some(refusal) => Err(format!("{}: {}", load.node.description.hostname, refusal.phrase())),
        }
    }

    fn anew(
        &mut self,
        view: &View,
        placement: &mut ServicePlacement,
        requirements: &Requirements,
        task: &Task,
        preferred: &BTreeSet<NodeId>,
    ) -> Outcome {
        let fits = |node: &usize| requirements.refusal(&self.nodes.loads()[*node], placement.own[*node]).is_none();
        let preferred = preferred.iter().filter_map(|node| self.nodes.position(node)).filter(fits);
        if let Some(node) = preferred.min_by_key(|node| (placement.own[*node], self.nodes.loads()[*node].total)) {
            return Outcome::Placed(node, self.nodes.place(node, placement, requirements));
        }
        if let Some(outcome) = self.with_followers(view, placement, requirements, task) {
            return outcome;
        }
        match Candidates::new(&self.nodes, placement, requirements).next(&mut self.nodes, placement, requirements) {
            Some((node, generic)) => Outcome::Placed(node, generic),
            None => {
                let obstacle = volumes::obstacle(view, task);
                Outcome::Waits(obstacle.unwrap_or_else(|| explain::all(&self.nodes, placement, requirements)))
            }
        }
    }
}

/// Returns the change that makes `node` the home of a volume that has none.
pub(super) fn give_home(view: &View, name: &str, node: NodeId) -> Option<Change> {
    let volume = view.get::<Volume>(name)?;
    let origin = match volume.status.home {
        // A host of an older release takes no orders, and creates the volume with the task's container.
        _ if view.get::<HostVolumes>(node.as_str()).is_none() => Origin::Existing,
        Home::Forgotten => Origin::Empty,
        Home::Unused | Home::EveryHost | Home::Node { .. } => Origin::FirstUse,
    };
    let mut status = volume.status.clone();
    status.settle(node, origin);
    Some(view.put(volume.with_status(status)))
}
