//! Pulls a deploy's images onto the nodes before any service changes. This module also keeps two copies of each image
//! that is in no registry (ADR 0033).
//!
//! ```text
//!   leader --ImageOrders--> hosts fetch the images --HostImages--> replicated state --readiness--> deploy goes on
//! ```
//!
//! `ImageOrders` tells each host which images to fetch. The leader computes these orders from the stored deploys
//! (revisions) and the hosts' reports, and sends them with the hosts' assignments. Each host reports its images as
//! `HostImages`. From these reports, `readiness` decides whether the deploy goes on, waits or fails.
//!
//! `needs` finds the nodes that must fetch an image, and [`holdings`] finds the nodes that have the image.

mod holdings;
mod needs;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::NodeId;
use skep_model::deploys::automation::AutomationRecord;
use skep_model::deploys::automation::images::{ImageStage, ImageWatch};
use skep_model::deploys::stack::{Phase, Revision, Stack};
use skep_model::nodes::node::Node;
use skep_model::resource::{Owner, Resource};
use skep_model::services::task::Task;
use skep_model::worker::images::{HostImages, ImageOrder, pin_of};
use skep_store::{Change, Event, Object, View};

use self::holdings::Holdings;
use self::needs::{Need, needs};
use super::lookup::service_of;

/// Limit of a host's encoded report. It fits into a log entry with room to spare.
const MAX_REPORT_BYTES: usize = 1 << 20;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    Ready,
    Waiting,
    /// `reason` is a sentence that begins with the service's name.
    Failed {
        service: String,
        reason: String,
    },
}

/// Whether the nodes have the images of the services that the revision changes. Nodes that are down do not count.
pub(super) fn readiness(view: &View, revision: &Revision) -> Readiness {
    let holdings = Holdings::of(view);
    let attempt = attempt_of(view, revision);
    let mut readiness = Readiness::Ready;
    for Need { service, image, lacking, .. } in needs(view, revision, &holdings) {
        let failure = |node: &&Node| Some((node.description.hostname.clone(), holdings.failure(node, image, attempt)?));
        let failed = |reason| Readiness::Failed { service: service.to_owned(), reason };
        let mut containers = revision.content.services[service].spec.task.containers();
        let what = if containers.any(|container| container.image == image) { "image" } else { "files" };
        if let Some((host, reason)) = lacking.iter().find_map(failure) {
            return failed(format!("{service} cannot get its {what} on {host}: {reason}"));
        }
        let copiers = holdings.copiers(image);
        let failures: Option<Vec<_>> = copiers.iter().map(failure).collect();
        if let Some([(host, reason), ..]) = failures.as_deref() {
            return failed(format!(
                "{service} needs its {what} on two nodes, because no registry has a copy, and {host} cannot get one: \
                 {reason}"
            ));
        }
        if !lacking.is_empty() || !copiers.is_empty() {
            readiness = Readiness::Waiting;
        }
    }
    readiness
}

/// The log index at which the revision was written.
pub(super) fn attempt_of(view: &View, revision: &Revision) -> u64 {
    view.get::<Revision>(&Revision::key(&revision.stack, revision.number)).map_or(0, |stored| stored.meta.version)
}

/// Returns the images that kept revisions name, those with shipped files included.
pub fn kept_images(view: &View) -> BTreeSet<&str> {
    let services = view.all::<Revision>().flat_map(|revision| revision.spec.content.services.values());
    services.flat_map(|service| service.spec.task.images()).collect()
}

/// Returns the images that a restored swarm needs, each with whether only nodes are known to have it. A deploy under
/// way needs those of both its ends. Previews are left out.
pub fn images_in_use(view: &View) -> BTreeMap<&str, bool> {
    let busy = view.all::<Stack>().filter(|stack| stack.spec.is_busy(stack.status));
    let ends = busy.flat_map(|stack| view.coming_revision(stack.name).into_iter().chain(view.last_good(stack.name)));
    let of_revisions = ends.flat_map(|revision| revision.content.services.values()).map(|entry| &entry.spec);
    let specs = view.services().map(|service| &service.spec).chain(of_revisions);
    let images = specs.filter(|spec| view.preview_with(spec).is_none()).flat_map(|spec| spec.task.images());
    let holdings = Holdings::of(view);
    images.map(|image| (image, holdings.is_unpublished(image))).collect()
}

/// Returns the id of the image that the newest container with this name for it has, if no registry has that image.
pub fn unpublished_image_of_tasks<'a>(view: &'a View, name: &str) -> Option<&'a str> {
    let users = view.tasks().filter(|task| task.is_live() && task.spec.container.image == name);
    let reported = users
        .filter_map(|task| Some((task.meta.created_at, task.status.container.as_ref()?.unpublished_image.as_ref()?)));
    reported.max().map(|(_, id)| id.as_str())
}

/// The same for the containers of pods, which do not say whether a registry has their image.
pub fn image_of_pods<'a>(view: &'a View, name: &str) -> Option<&'a str> {
    let of_task = |task: &'a Arc<Task>| {
        let reports = task.spec.containers().zip(task.status.pod.iter().flat_map(|pod| &pod.containers));
        let own = reports.filter(|(container, report)| container.image == name && !report.image_id.is_empty());
        own.map(|(_, report)| (task.meta.created_at, report.image_id.as_str())).next()
    };
    view.tasks().filter(|task| task.is_live()).filter_map(of_task).max().map(|(_, id)| id)
}

/// The orders of all nodes, from one view.
#[derive(Debug, Default)]
pub struct ImageOrders {
    by_node: BTreeMap<NodeId, BTreeMap<String, ImageOrder>>,
}

impl ImageOrders {
    pub fn of(view: &View) -> Arc<Self> {
        view.derived(Self::compute)
    }

    /// Returns a node's orders, by the image's name.
    pub fn of_node(&self, node: &NodeId) -> &BTreeMap<String, ImageOrder> {
        static NONE: BTreeMap<String, ImageOrder> = BTreeMap::new();
        self.by_node.get(node).unwrap_or(&NONE)
    }

    fn compute(view: &View) -> Self {
        let mut orders = Self::default();
        orders.fetch_updates(view);
        let kept = kept_images(view);
        if kept.is_empty() {
            return orders;
        }
        let holdings = Holdings::of(view);
        orders.watch_tasks(view, &kept, &holdings);
        for image in kept {
            holdings.holders(image).for_each(|node| orders.add(&node.id, image, ImageOrder::Watch));
            for node in holdings.copiers(image) {
                orders.add(&node.id, image, ImageOrder::Fetch { attempt: 0, auth: None });
            }
        }
        for stack in view.all::<Stack>() {
            let rollout = stack.status.rollout.as_ref().filter(|rollout| rollout.phase == Phase::Fetching);
            if let Some(revision) = rollout.and_then(|rollout| view.revision(stack.name, rollout.revision)) {
                orders.fetch_for(view, revision, &holdings);
            }
        }
        orders
    }

    /// Asks the nodes of a pinned image's tasks about it, unless it is known to be in a registry. Their answer tells
    /// whether only nodes have it, and how many.
    fn watch_tasks(&mut self, view: &View, kept: &BTreeSet<&str>, holdings: &Holdings<'_>) {
        let is_of_interest = |image: &str| {
            pin_of(image).is_some() && (holdings.is_unpublished(image) || holdings.holders(image).next().is_none())
        };
        let mut services = BTreeSet::new();
        for Revision { stack, content, .. } in view.all::<Revision>().map(|stored| stored.spec) {
            let watched = content.services.iter().filter(|(_, service)| service.spec.task.images().any(is_of_interest));
            services.extend(watched.map(|(name, _)| (stack, name)));
        }
        let services = services.into_iter().filter_map(|(stack, name)| service_of(view, stack, name));
        for task in services.flat_map(|service| view.tasks_of_service(&service.id)) {
            let Some(node) = &task.node_id else { continue };
            for image in task.spec.images().filter(|image| kept.contains(image) && is_of_interest(image)) {
                self.add(node, image, ImageOrder::Watch);
            }
        }
    }

    /// Has the nodes of a service's tasks pull the newer image that it is about to get.
    fn fetch_updates(&mut self, view: &View) {
        for record in view.all::<AutomationRecord>() {
            let Some(ImageWatch { stage: ImageStage::Fetching(attempt), candidate: Some(candidate), .. }) =
                &record.spec.image
            else {
                continue;
            };
            let Ok(service) = view.find_service(record.name) else { continue };
            let auth = &service.spec.task.container.pull_auth;
            let is_same_image =
                record.spec.image.iter().all(|watch| watch.running == service.spec.task.container.image);
            let live = view.tasks_of_service(&service.id).filter(|task| task.is_live() && is_same_image);
            for node in live.filter_map(|task| task.node_id.as_ref()) {
                self.add(node, &candidate.image, ImageOrder::Fetch { attempt: *attempt, auth: auth.clone() });
            }
        }
    }

    fn fetch_for(&mut self, view: &View, revision: &Revision, holdings: &Holdings<'_>) {
        let attempt = attempt_of(view, revision);
        for Need { image, auth, lacking, .. } in needs(view, revision, holdings) {
            for node in holdings.copiers(image) {
                self.add(&node.id, image, ImageOrder::Fetch { attempt, auth: None });
            }
            for node in lacking {
                self.add(&node.id, image, ImageOrder::Fetch { attempt, auth: auth.cloned() });
            }
        }
    }

    /// The later attempt wins between two orders about an image, and within an attempt the one with credentials.
    fn add(&mut self, node: &NodeId, image: &str, order: ImageOrder) {
        let rank = |order: &ImageOrder| match order {
            ImageOrder::Watch => None,
            ImageOrder::Fetch { attempt, auth } => Some((*attempt, auth.is_some())),
        };
        let orders = self.by_node.entry(node.clone()).or_default();
        if orders.get(image).is_none_or(|earlier| rank(earlier) < rank(&order)) {
            orders.insert(image.to_owned(), order);
        }
    }
}

/// Whether an event may change the orders of nodes that it does not otherwise concern.
pub(crate) fn concerns_orders(event: &Event) -> bool {
    matches!(event.object, Object::Node(..))
        || event.is_about::<Stack>()
        || event.is_about::<Revision>()
        || event.is_about::<HostImages>()
        || event.is_about::<AutomationRecord>()
}

/// Returns the change that stores a node's report, unless it is stored already or beyond the limit.
pub(crate) fn record_report(view: &View, node: &NodeId, report: HostImages) -> Option<Change> {
    view.node(node)?;
    if report.images.is_empty() {
        return view.delete::<HostImages>(node.as_str());
    }
    if view.get::<HostImages>(node.as_str()).is_some_and(|stored| *stored.spec == report) {
        return None;
    }
    let change = view.put(Resource::new(node.as_str(), report).owned_by(Some(Owner::Node(node.clone()))));
    (crate::plan::estimate(&change) <= MAX_REPORT_BYTES).then_some(change)
}
