//! Explains what a host's outage means for a service's data: why tasks wait during an outage, and which risks exist
//! before an outage.

use std::sync::Arc;

use skep_model::data::volume::mounts::is_node_scoped;
use skep_model::deploys::validate::STOP_AFTER_LABEL;
use skep_model::monitoring::explain::{Finding, Topic};
use skep_model::nodes::node::Node;
use skep_model::services::storage::{FAILOVER_DELAY_LABEL, Storage};
use skep_model::services::task::{MountKind, Task};

use super::words::{hostname, list, names, span};
use super::{ServiceContext, finding};
use crate::dispatch::can_tell_isolation;
use crate::fit::may_move;
use crate::only_writer::{OnlyWriter, is_on_answering_host, own_storage, starts_first};

impl ServiceContext<'_> {
    /// Says why these wanted tasks stay on a node that is down.
    pub(super) fn left_alone(&self, node: &Node, tasks: &[Arc<Task>]) -> Finding {
        let (host, names) = (hostname(node), names(self.view, tasks));
        let down_for = self.now.since(node.status.since);
        let delayed = tasks.iter().filter(|task| may_move(self.view, self.service, task));
        let writer =
            delayed.filter_map(|task| OnlyWriter::of(self.view, self.service, task)).find(|writer| writer.is_shared);
        let is_answering = tasks.iter().any(|task| is_on_answering_host(self.view, task));
        match writer.filter(|writer| is_answering || down_for <= writer.delay) {
            Some(writer) if is_answering => finding(
                Topic::Node,
                format!(
                    "{host} is down, but its machine still answers, so {names} may still write to its storage there. \
                     It is not replaced meanwhile."
                ),
                format!(
                    "Restart skep on {host} with `systemctl restart skep`. Or switch {host} off, and the task is \
                     replaced {} later.",
                    span(writer.delay)
                ),
            ),
            Some(writer) => finding(
                Topic::Node,
                format!(
                    "{host} is down, and {names} may still write to its storage there. It is replaced if {host} stays \
                     away for {}.",
                    span(writer.delay)
                ),
                format!(
                    "If {host} is surely off, end the wait with `docker service update --label-add \
                     {FAILOVER_DELAY_LABEL}=0s {}`, and remove the label afterwards.",
                    self.name()
                ),
            ),
            None => finding(
                Topic::Node,
                format!(
                    "{host} is down, and no other node can take {names}. It is left alone, and counts as running again \
                     when {host} returns."
                ),
                format!(
                    "Bring {host} back. If it is gone for good, remove it with `docker node rm --force {host}`; the \
                     data on its disk is then out of reach."
                ),
            ),
        }
    }

    /// The cases in which the service's data could meet two writers, or be left behind.
    pub(super) fn risks(&self) -> Vec<Finding> {
        let (name, template) = (self.name(), &self.service.spec.task);
        let storage: Vec<Storage> = own_storage(self.service, template).collect();
        let (shared, local): (Vec<Storage>, Vec<Storage>) = storage.iter().partition(|storage| storage.is_shared);
        let live = self.with(Task::is_live);
        let movable =
            self.with(|task| task.is_live() && !self.follows_home(task) && may_move(self.view, self.service, task));
        let mut risks = self.diverging_copies();
        // A copy per node is no news if a label asks for it, or if it is named above.
        let is_meant = |storage: &Storage| {
            let volume_labels = storage.mount.volume.iter().map(|volume| &volume.labels);
            volume_labels.chain([&self.service.spec.labels]).any(is_node_scoped)
        };
        let local = Vec::from_iter(local.into_iter().filter(|storage| risks.is_empty() && !is_meant(storage)));
        if !storage.is_empty() && !live.is_empty() && starts_first(self.service) {
            let says = format!(
                "Its updates start the new task before the old one stops, so two tasks write to {} at once. A task \
                 whose host is away is replaced without delay.",
                described(&storage)
            );
            let advice = format!("If that is not safe: `docker service update --update-order stop-first {name}`.");
            risks.push(finding(Topic::Data, says, advice));
        } else if let Some(task) = movable.iter().find(|task| task.stop_after().is_none() && !shared.is_empty()) {
            risks.push(self.two_writers(task, &shared));
        }
        if !local.is_empty() && !movable.is_empty() {
            let host = movable.iter().find_map(|task| self.node(task)).map_or("NODE", |node| hostname(node));
            let says = format!(
                "Each host has its own {}, unless it was created with a plugin or on a server. If its host is away, \
                 {} starts on another one, with an empty or older volume.",
                described(&local),
                names(self.view, &movable)
            );
            let advice = format!(
                "Keep it with its data: `docker service update --constraint-add node.hostname=={host} {name}`. For a \
                 volume that all hosts reach, the label {STOP_AFTER_LABEL} rules out two writers."
            );
            risks.push(finding(Topic::Data, says, advice));
        }
        risks.extend(self.anonymous_volumes(&live));
        risks.extend(self.unready_copies());
        risks.extend(self.full_devices());
        risks
    }

    /// The risk of data in a volume without a name, which an image's `VOLUME` makes also inside another mount.
    fn anonymous_volumes(&self, live: &[Arc<Task>]) -> Option<Finding> {
        if is_node_scoped(&self.service.spec.labels) {
            return None;
        }
        let mut of_tasks = live.iter().map(|task| Vec::from_iter(task.anonymous_data().cloned()));
        let paths = of_tasks.find(|paths| !paths.is_empty())?;
        let says = format!(
            "The files at {} are in an anonymous volume. No move or backup has them, and each new task starts without \
             them.",
            list(&paths)
        );
        let advice = "To keep them, save them with `docker cp`, and mount a named volume at exactly that path.";
        Some(finding(Topic::Data, says, advice.to_owned()))
    }

    /// The risk of a task that writes to shared storage and may be replaced on another host.
    fn two_writers(&self, task: &Task, shared: &[Storage]) -> Finding {
        let slot = self.view.task_name(task);
        let can_tell = task.node_id.as_ref().is_some_and(|node| can_tell_isolation(self.view, node));
        let outage = match OnlyWriter::of(self.view, self.service, task) {
            None => "If its host is away, it is replaced at once, and may still run there".to_owned(),
            Some(writer) if can_tell => format!(
                "If its host is away for {}, it is replaced. A host that has lost all other nodes stops it before that, \
                 unless its daemon hangs as well",
                span(writer.delay)
            ),
            Some(writer) => format!(
                "If its host is away for {}, it is replaced. Without another worker, that host cannot tell a cut from \
                 the loss of the managers, and lets it run",
                span(writer.delay)
            ),
        };
        let says = format!(
            "{slot} writes to {}, which other hosts may reach too. {outage}. So two writers are not ruled out.",
            described(shared)
        );
        let advice = format!(
            "Rule them out with `docker service update --force --label-add {STOP_AFTER_LABEL}=30s {}`: the task is then \
             killed whenever no manager has answered for that long. If only one host has the data, pin the service to it.",
            self.name()
        );
        finding(Topic::Data, says, advice)
    }
}

/// `volume db and /srv/files`.
fn described(storage: &[Storage]) -> String {
    let describe = |Storage { mount, .. }: &Storage| match mount.kind {
        MountKind::Volume if mount.source.is_empty() => format!("the volume at {}", mount.target),
        MountKind::Volume => format!("volume {}", mount.source),
        MountKind::Bind | MountKind::Tmpfs | MountKind::Image => mount.source.clone(),
    };
    list(&storage.iter().map(describe).collect::<Vec<_>>())
}
