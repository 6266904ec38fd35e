//! Finds the nodes that must fetch an image before a deploy: the nodes that run a changed service, and the nodes that
//! the scheduler is likely to choose for it.
//!
//! A wrong guess only costs time, because a node pulls a missing image when it gets the task. But the guess must stay
//! the same during the deploy, or long pulls would be cancelled. So the guess ignores tasks that are newer than the
//! deploy.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::NodeId;
use skep_model::containers::secret::SecretBytes;
use skep_model::data::volume::Volume;
use skep_model::data::volume::mounts::may_have_homes;
use skep_model::deploys::stack::Revision;
use skep_model::nodes::disk::is_nearly_full;
use skep_model::nodes::node::{Availability, Node};
use skep_model::services::service::{Mode, ServiceSpec, UpdateOrder};
use skep_model::services::task::{MountKind, Task, TaskState};
use skep_model::worker::images::pin_of;
use skep_store::View;

use super::holdings::{Holdings, is_up};
use crate::fit::fits_service;
use crate::stacks::lookup::service_of;

/// An image of a changed service.
pub(super) struct Need<'a> {
    pub(super) service: &'a str,
    pub(super) image: &'a str,
    pub(super) auth: Option<&'a SecretBytes>,
    /// The service's likely nodes that are not known to have the image.
    pub(super) lacking: Vec<&'a Node>,
}

pub(super) fn needs<'a>(view: &'a View, revision: &'a Revision, holdings: &Holdings<'a>) -> Vec<Need<'a>> {
    let mut guess = Guess::new(view, revision);
    let mut needs = Vec::new();
    for (name, service) in &revision.content.services {
        let spec = &service.spec;
        let live = service_of(view, &revision.stack, name);
        if live.is_some_and(|live| live.spec.task == spec.task && live.spec.mode == spec.mode) {
            continue;
        }
        let tasks = live.into_iter().flat_map(|live| view.tasks_of_service(&live.id));
        let tasks = Vec::from_iter(tasks.map(|task| &**task).filter(|task| task.is_live()));
        let likely = guess.nodes(spec, &tasks);
        for image in spec.task.images() {
            // Only a report tells whether a pinned image needs a second copy.
            let tasks_suffice = pin_of(image).is_none() || holdings.holders(image).next().is_some();
            let runs_it =
                |task: &&&Task| task.status.state == TaskState::Running && task.spec.images().any(|own| own == image);
            let running = tasks.iter().filter(|_| tasks_suffice).filter(runs_it);
            let running = BTreeSet::from_iter(running.filter_map(|task| task.node_id.as_ref()));
            let lacking = likely.iter().filter(|node| !running.contains(&node.id) && !holdings.has(node, image));
            let lacking = lacking.filter(|node| !crate::architectures::is_for_others(&spec.task, image, node));
            let auth = spec.task.containers().find_map(|container| container.credentials_for(image));
            needs.push(Need { service: name, image, auth, lacking: lacking.copied().collect() });
        }
    }
    needs
}

/// A rough copy of the scheduler's choice: the nodes that fit and have the fewest tasks.
struct Guess<'a> {
    view: &'a View,
    /// The nodes that take new tasks.
    open: Vec<&'a Node>,
    /// Number of tasks on each of them, with those that were guessed so far.
    loads: BTreeMap<&'a NodeId, usize>,
}

impl<'a> Guess<'a> {
    fn new(view: &'a View, revision: &Revision) -> Self {
        let stored = view.get::<Revision>(&Revision::key(&revision.stack, revision.number));
        let made_at = stored.map(|stored| stored.meta.created_at).unwrap_or_default();
        let load = |node: &Node| {
            view.tasks_of_node(&node.id).filter(|task| task.is_live() && task.meta.created_at <= made_at).count()
        };
        let nodes = view.nodes().map(|node| &**node);
        let open = Vec::from_iter(nodes.filter(|node| is_up(node) && node.spec.availability == Availability::Active));
        let loads = open.iter().map(|node| (&node.id, load(node))).collect();
        Self { view, open, loads }
    }

    /// Returns the likely nodes of a spec. `tasks` are the live tasks that its service has now.
    fn nodes(&mut self, spec: &ServiceSpec, tasks: &[&Task]) -> Vec<&'a Node> {
        let fits = fits_service(spec);
        let fitting = self.open.iter().copied().filter(|node| fits(node));
        let homes = self.homes(spec);
        if !homes.is_empty() {
            return fitting.filter(|node| homes.contains(&node.id)).collect();
        }
        let present = BTreeSet::from_iter(tasks.iter().filter_map(|task| task.node_id.as_ref()));
        let (mut likely, mut others): (Vec<_>, Vec<_>) = fitting.partition(|node| present.contains(&node.id));
        others.retain(|node| !is_nearly_full(node));
        others.sort_by_key(|node| self.loads.get(&node.id));
        let starts_first =
            !likely.is_empty() && spec.update.iter().any(|update| update.order == UpdateOrder::StartFirst);
        let count = match spec.mode {
            Mode::Global | Mode::GlobalJob => u64::MAX,
            // A service without replicas has one node, so that its image is checked and kept.
            Mode::Replicated { replicas } => replicas.max(1).saturating_add(starts_first.into()),
            Mode::ReplicatedJob { max_concurrent, total_completions } => max_concurrent.min(total_completions).max(1),
        };
        others.truncate(usize::try_from(count).unwrap_or(usize::MAX).saturating_sub(likely.len()));
        others.iter().for_each(|node| *self.loads.entry(&node.id).or_default() += 1);
        likely.extend(others);
        likely
    }

    /// The nodes that a service is bound to, because they are the homes of its volumes.
    fn homes(&self, spec: &ServiceSpec) -> BTreeSet<&'a NodeId> {
        let mounts = spec.task.mounts().filter(|mount| mount.kind == MountKind::Volume);
        let homes = mounts.filter_map(|mount| self.view.get::<Volume>(&mount.source)?.status.home.node());
        if may_have_homes(spec, &spec.task) { homes.collect() } else { BTreeSet::new() }
    }
}
