//! Explains which nodes hold a service's volumes, and why tasks wait for these volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_access::block_copies::nearly_full;
use skep_model::NodeId;
use skep_model::data::volume::history::DataHistory;
use skep_model::data::volume::mounts::{self, SCOPE_LABEL};
use skep_model::data::volume::{Home, Origin, Volume};
use skep_model::monitoring::explain::{Finding, Topic};
use skep_model::resource::Stored;
use skep_model::services::task::Task;

use super::words::{count, hostname, names, span};
use super::{ServiceContext, finding};
use crate::volumes::follows_volume;

/// Most volumes whose homes are listed. The rest are counted.
const MAX_LISTED: usize = 10;

impl ServiceContext<'_> {
    /// Returns the recorded volumes of the wanted tasks, and of the first slot in case there is no task.
    pub(super) fn volumes(&self) -> Vec<Stored<'_, Volume>> {
        let live = self.tasks.iter().filter(|task| task.is_live());
        let mounts = live.flat_map(|task| mounts::of_task(self.service, task)).chain(mounts::of_slot(self.service, 1));
        let names = BTreeSet::from_iter(mounts.map(|mount| mount.name));
        names.iter().filter_map(|name| self.view.get(name)).collect()
    }

    pub(super) fn host(&self, id: &NodeId) -> &str {
        self.view.node(id).map_or("a removed node", |node| hostname(node))
    }

    fn has_home(&self, task: &Task, holds: impl Fn(&Home) -> bool) -> bool {
        let homed = mounts::of_task(self.service, task);
        homed.iter().filter_map(|mount| self.view.get::<Volume>(&mount.name)).any(|volume| holds(&volume.status.home))
    }

    /// Whether the task stays with a volume's home, and so is never replaced on another copy.
    pub(super) fn follows_home(&self, task: &Task) -> bool {
        self.has_home(task, |home| *home != Home::EveryHost)
    }

    /// Whether the task is held back until its node has reported a new volume.
    pub(super) fn awaits_confirmation(&self, task: &Task) -> bool {
        self.has_home(
            task,
            |home| matches!(home, Home::Node { origin: Some(origin), .. } if *origin != Origin::Existing),
        )
    }

    /// Whether the task can run on one node only, because its data is there.
    pub(super) fn is_tied_to_home(&self, task: &Task) -> bool {
        self.has_home(task, |home| home.node().is_some())
    }

    /// Reports the tasks that wait for their data, together where the reason is the same.
    pub(super) fn without_data(&self, out: &mut Vec<Finding>) {
        let mut by_reason = BTreeMap::<&str, Vec<Arc<Task>>>::new();
        for task in &self.tasks {
            if let Some(reason) = self.obstacles.get(&task.id) {
                by_reason.entry(reason).or_default().push(task.clone());
            }
        }
        for (reason, tasks) in by_reason {
            let wait = if tasks.len() == 1 { "waits for its" } else { "wait for their" };
            let says = format!("{} {wait} data: {}.", names(self.view, &tasks), reason.trim_end_matches('.'));
            let away = tasks.iter().filter(|task| self.view.is_lost(task)).find_map(|task| self.node(task));
            let advice = away.map(|node| {
                format!("It is left alone on {0}, and counts as running again when {0} returns.", hostname(node))
            });
            out.push(finding(Topic::Placement, says, advice.unwrap_or_default()));
        }
    }

    /// Reports moves that are under way, and those that failed and must be repeated.
    pub(super) fn moves(&self, out: &mut Vec<Finding>) {
        for volume in self.volumes() {
            let name = volume.name;
            if let Some(moving) = &volume.status.moving {
                let tasks = if moving.is_finishing() { "are stopped for the final copy" } else { "run meanwhile" };
                let says = format!(
                    "The volume {name} has been moving to {} for {}. Its tasks {tasks}.",
                    self.host(&moving.to),
                    span(self.now.since(moving.started_at))
                );
                out.push(finding(Topic::Placement, says, format!("`skep volume inspect {name}` shows the progress.")));
            } else if let Some(failure) = &volume.status.failure
                && let Some(retry_at) = failure.retry_at
            {
                let says = format!(
                    "The volume {name} could not be moved ({}): {}.",
                    count(failure.attempts as usize, "attempt"),
                    failure.reason.trim_end_matches('.')
                );
                let advice = format!("Its data is whole. The next attempt is in {}.", span(retry_at.since(self.now)));
                out.push(finding(Topic::Placement, says, advice));
            }
        }
    }

    /// Names the home of each volume, and the node of each written folder.
    pub(super) fn homes(&self) -> Vec<String> {
        let volumes = self.volumes();
        let mut lines = Vec::from_iter(volumes.iter().take(MAX_LISTED).map(|volume| self.home(volume)));
        if volumes.len() > MAX_LISTED {
            lines.push(format!("`skep volume ls` lists the homes of {} more.", volumes.len() - MAX_LISTED));
        }
        lines.extend(self.written_folders());
        lines
    }

    /// Names the node of each folder of the host that the service's only writer has had.
    fn written_folders(&self) -> Vec<String> {
        let Some(record) = self.view.get::<DataHistory>(self.name()) else { return Vec::new() };
        let wanted = self.tasks.iter().filter(|task| task.is_wanted());
        let folders = wanted.flat_map(|task| mounts::folders_of(self.service, task)).filter(|folder| folder.is_written);
        let paths = BTreeSet::from_iter(folders.map(|folder| folder.path));
        let lines = paths.iter().filter_map(|path| {
            let host = self.host(record.spec.nodes.get(path)?);
            Some(format!(
                "The folder {path} was last written on {host}. While it has files there, the task runs on another node \
                 only if both share the folder."
            ))
        });
        lines.take(MAX_LISTED).collect()
    }

    fn home(&self, volume: &Stored<'_, Volume>) -> String {
        let name = volume.name;
        let mut line = match &volume.status.home {
            Home::Node { node, .. } => format!("The volume {name} has its home on {}.", self.host(node)),
            Home::Unused => format!("The volume {name} has no home yet."),
            Home::Forgotten => format!("The volume {name} was forgotten, and starts empty."),
            Home::EveryHost => format!("The volume {name} has no home: each node keeps its own copy."),
        };
        let second = volume.status.replication.pair.as_ref().and_then(|pair| pair.second_node());
        line.extend(second.map(|node| format!(" Its second copy is on {}.", self.host(node))));
        let given_up = volume.status.failure.as_ref().filter(|failure| failure.retry_at.is_none());
        line.extend(
            given_up.map(|failure| format!(" Its last move failed: {}.", failure.reason.trim_end_matches('.'))),
        );
        line
    }

    pub(super) fn full_devices(&self) -> Vec<Finding> {
        let risks = self.volumes().into_iter().filter_map(|Stored { name, status, .. }| {
            let (fact, advice) = nearly_full(self.view, status.replication.pair.as_ref()?)?;
            Some(finding(Topic::Data, format!("The volume {name} is nearly full: {fact}"), advice))
        });
        risks.collect()
    }

    /// The volumes whose second copy could not take over now.
    pub(super) fn unready_copies(&self) -> Vec<Finding> {
        let risks = self.volumes().into_iter().filter_map(|Stored { name, status, .. }| {
            let replication = &status.replication;
            replication.requested?;
            let pair = replication.pair.as_ref();
            let lost = pair.and_then(|pair| pair.second_node()).filter(|node| self.view.is_node_lost(node));
            let reason = match (&replication.problem, lost) {
                (Some(problem), _) => problem.trim_end_matches('.').to_owned(),
                (None, Some(node)) => format!("its second copy is on {}, which is down", self.host(node)),
                (None, None) if pair.is_some_and(|pair| pair.phase.has_both()) => return None,
                (None, None) => "its second copy is not in sync yet".to_owned(),
            };
            let says = format!("The volume {name} may not outlive its home: {reason}.");
            Some(finding(Topic::Data, says, format!("`skep volume inspect {name}` shows both copies.")))
        });
        risks.collect()
    }

    /// The volumes of which tasks on different nodes write different copies.
    pub(super) fn diverging_copies(&self) -> Vec<Finding> {
        let service = self.name();
        let accept =
            format!("If a copy per node is meant: `docker service update --label-add {SCOPE_LABEL}=node {service}`.");
        let is_apart =
            |name: &&str| self.tasks.iter().all(|task| !task.is_live() || !follows_volume(self.view, task, name));
        let of_replicas = mounts::written_by_several(&self.service.spec).filter(is_apart).map(|name| {
            let says = format!(
                "Its replicas write to the volume {name}, and each node has its own copy of it. A replica that changes \
                 its node finds other data."
            );
            let advice =
                format!("Name it {name}-{{{{.Task.Slot}}}} to give each replica a volume that follows it. {accept}");
            finding(Topic::Data, says, advice)
        });
        let everywhere = self.volumes().into_iter().filter(|volume| volume.status.home == Home::EveryHost);
        let of_history = everywhere.map(|Stored { name, .. }| {
            let says = format!(
                "The volume {name} was in use on several nodes when the swarm first saw it. A task that changes its \
                 node finds another copy, or an empty one."
            );
            finding(
                Topic::Data,
                says,
                format!("Make one copy the data with `skep volume promote {name} NODE`. {accept}"),
            )
        });
        of_replicas.chain(of_history).collect()
    }
}
