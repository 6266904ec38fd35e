//! Invariant: automation keeps its limits.
//!
//! - A scheduled service runs once for each due time.
//! - Autoscaling keeps a replica count within its bounds.
//! - A task evicts only tasks of a lower priority, and no node has more reservations than resources.
//! - An automatic update does not install an image again after that image has failed.
//! - Only users change a service's spec.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::Timestamp;
use skep_model::deploys::automation::images::{self, ImageStage};
use skep_model::deploys::automation::placement::PRIORITY_LABEL;
use skep_model::deploys::automation::scale::Scale;
use skep_model::deploys::automation::{AutomationRecord, Policy, is_asked_for};
use skep_model::resource::Resource;
use skep_model::services::service::{Service, UpdateState};
use skep_model::services::task::{Task, TaskState};
use skep_store::Object;

use super::{Entry, Holds, Invariant, State, TAG};

#[derive(Default)]
pub(crate) struct Limits {
    /// The iteration that ran for each service and due time.
    runs: BTreeMap<(String, Timestamp), u64>,
    /// Services, each with the content of an image that has failed.
    refused: BTreeSet<(String, String)>,
}

impl Invariant for Limits {
    fn entry(&mut self, entry: &Entry<'_>) -> Holds {
        entry.events.iter().try_for_each(|event| match &event.object {
            Object::Service(Some(old), Some(new)) if is_asked_for(&old.spec.labels) => check_spec(old, new),
            Object::Task(_, Some(task)) if reserved(task) > 0 => check_room(entry.state, task),
            Object::Resource(old, Some(new)) => self.check_record(entry.state, old.as_deref(), new),
            _ => Ok(()),
        })
    }
}

impl Limits {
    fn check_record(&mut self, state: &State, old: Option<&Resource>, new: &Resource) -> Holds {
        let Some(stored) = new.of_kind::<AutomationRecord>() else { return Ok(()) };
        let (id, record, name) = (stored.name, stored.spec, &stored.spec.service_name);
        let runs = record.timetable.iter().flat_map(|timetable| &timetable.runs);
        for (due, iteration) in runs.filter_map(|run| run.due.zip(run.iteration)) {
            if *self.runs.entry((id.to_owned(), due)).or_insert(iteration) != iteration {
                return Err(format!("{name} runs twice for {due}"));
            }
        }
        let scale = named(state, name).and_then(|service| Scale::read(&service.spec.labels).ok()?);
        if let Some((scale, scaling)) = scale.zip(record.scaling)
            && !(scale.min..=scale.max).contains(&scaling.count)
        {
            return Err(format!("{name} is scaled to {}, outside its bounds", scaling.count));
        }
        match &record.image {
            None => self.refused.retain(|(service, _)| service != id),
            Some(watch) => {
                self.refused.extend(watch.refused.iter().map(|content| (id.to_owned(), content.clone())));
                if let (ImageStage::Installing(_), Some(candidate)) = (&watch.stage, &watch.candidate)
                    && self.refused.contains(&(id.to_owned(), candidate.content.clone()))
                {
                    return Err(format!("{name} gets {} again", candidate.image));
                }
            }
        }
        let earlier = old.and_then(Resource::of_kind::<AutomationRecord>).map(|old| old.spec);
        record.notes_since(earlier).iter().try_for_each(|note| check_eviction(state, &note.text))
    }
}

fn named<'a>(state: &'a State, name: &str) -> Option<&'a Service> {
    state.services.values().find(|service| service.spec.name == name).map(|service| &**service)
}

/// The note names the tasks. Their priorities are read from the labels.
fn check_eviction(state: &State, note: &str) -> Holds {
    let tasks = note.strip_prefix("Stopped ").and_then(|rest| rest.split_once(" to make room for "));
    let priority = |task: &str| -> Option<i32> {
        let labels = &named(state, task.split_once('.')?.0)?.spec.labels;
        labels.get(PRIORITY_LABEL).map_or(Some(0), |text| text.parse().ok())
    };
    match tasks.and_then(|(victim, winner)| priority(victim).zip(priority(winner))) {
        Some((victim, winner)) if victim >= winner => Err(format!("priority {winner} evicts {victim}: {note}")),
        Some(_) | None => Ok(()),
    }
}

fn check_spec(old: &Service, new: &Service) -> Holds {
    let is_rollback = new.update_status.as_ref().is_some_and(|update| update.state == UpdateState::RollbackStarted)
        && old.previous_spec.as_deref() == Some(&new.spec);
    let mut allowed = old.spec.clone();
    if allowed.labels.contains_key(images::LABEL) {
        allowed.task.container.image.clone_from(&new.spec.task.container.image);
    }
    let is_users = old.spec.labels.get(TAG) != new.spec.labels.get(TAG);
    if is_users || is_rollback || new.spec == allowed {
        return Ok(());
    }
    Err(format!("the spec of {} has changed without a user", new.spec.name))
}

fn reserved(task: &Task) -> i64 {
    let is_present = (TaskState::Assigned..=TaskState::Running).contains(&task.status.state);
    let reservations = task.spec.resources.as_ref().and_then(|resources| resources.reservations);
    reservations.filter(|_| is_present).map_or(0, |reservations| reservations.nano_cpus)
}

fn check_room(state: &State, task: &Task) -> Holds {
    let Some(node) = task.node_id.as_ref().and_then(|id| state.nodes.get(id)) else { return Ok(()) };
    let neighbours = state.tasks.values().filter(|other| other.node_id == task.node_id);
    if neighbours.map(|other| reserved(other)).sum::<i64>() > node.description.nano_cpus {
        return Err(format!("{} overbooks {}", task.slot_name(), node.description.hostname));
    }
    Ok(())
}
