//! Invariant: a completed task of a job runs again only on request, even after a change of leader. In the end the whole
//! job is complete, unless its networks have run out of IP addresses.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::ServiceId;
use skep_model::nodes::node::{Availability, Node, NodeState};
use skep_model::services::pod::JOB_UID_LABELS;
use skep_model::services::service::Mode;
use skep_model::services::task::{RestartCondition, TaskState};
use skep_store::{Object, SlotKey};

use super::replicas::waiting_for_an_address;
use super::{Entry, Holds, Invariant, Settled};

/// The key of a job's execution: the service, its iteration, and a Kubernetes Job's uid. A new Job takes over the
/// service in which its namesake has left orphans.
type Run = (ServiceId, u64, Option<String>);

#[derive(Default)]
pub(crate) struct Jobs {
    complete: BTreeMap<Run, BTreeSet<SlotKey>>,
}

impl Invariant for Jobs {
    fn entry(&mut self, entry: &Entry<'_>) -> Holds {
        for event in entry.events {
            let Object::Task(old, Some(task)) = &event.object else { continue };
            let (Some(iteration), Some(place)) = (task.job_iteration, SlotKey::of(task)) else { continue };
            let uid = task.identity().and_then(|identity| identity.labels.get(JOB_UID_LABELS[0])).cloned();
            let complete = self.complete.entry((task.service_id.clone(), iteration, uid)).or_default();
            if old.is_none() && complete.contains(&place) {
                let (name, index) = (task.slot_name(), entry.index);
                return Err(format!("{name} was complete in run {iteration} and is made again at entry {index}"));
            }
            if task.status.state == TaskState::Complete {
                complete.insert(place);
            }
        }
        Ok(())
    }

    fn settled(&mut self, world: &Settled) -> Holds {
        let Some((_, view)) = world.managers.first() else { return Ok(()) };
        let works = |n: &Node| n.spec.availability == Availability::Active && n.status.state == NodeState::Ready;
        // `workloads` judges the end of a Kubernetes Job.
        for service in view.services().filter(|service| service.spec.workload.is_none()) {
            let Mode::ReplicatedJob { total_completions, .. } = service.spec.mode else { continue };
            let policy = service.spec.task.restart.unwrap_or_default();
            let gives_up = policy.max_attempts > 0 || policy.condition == RestartCondition::None;
            let run = (service.id.clone(), service.job_iteration().unwrap_or_default(), None);
            let complete = self.complete.get(&run).map_or(0, BTreeSet::len) as u64;
            let can_run = view.nodes().any(|n| works(n)) && waiting_for_an_address(view, service) == 0;
            if !gives_up && can_run && complete != total_completions {
                let name = &service.spec.name;
                return Err(format!("{name} has completed {complete} of {total_completions}"));
            }
        }
        Ok(())
    }
}
