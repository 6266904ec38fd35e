//! Preemption: stops tasks of a lower priority to make room for a task that fits on no node.
//!
//! The waiting task stays pending until the stopped tasks have ended, so no node is ever overbooked. No reservation is
//! stored. Instead, each decision computes the room that the stopping tasks will leave, and withholds it from all tasks
//! that are placed after the waiting task.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::deploys::automation::Feature;
use skep_model::services::task::Task;
use skep_model::{ServiceId, Timestamp};
use skep_store::{Change, View};

use super::{Outcome, Placer, evict};
use crate::fit::{Relations, Requirements, ServicePlacement};
use crate::volumes::{self, Place};

pub(super) struct Evicted {
    victim: Arc<Task>,
    winner: ServiceId,
    sentence: String,
}

impl Placer {
    /// Makes room for those of one template's tasks that still wait.
    pub(super) fn evict_for(&mut self, view: &View, placement: &mut ServicePlacement, tasks: &[(usize, &Task)]) {
        let relations = Relations::of(view);
        let describe =
            |task: &Task| format!("{} (priority {})", task.slot_name(), relations.priority(&task.service_id));
        for &(place, task) in tasks {
            // A move is not worth an eviction.
            let is_moved = task.slot.is_some() && task.node_id.is_some();
            if is_moved || !matches!(self.outcomes[place], Some(Outcome::Waits(_))) {
                continue;
            }
            let Ok(requirements) = Requirements::of_task(view, task) else { return };
            let mut requirements = self.nodes.among_pods(view, &requirements, task).unwrap_or(requirements);
            requirements.with_files = volumes::Copies::of(view, task).allowed;
            let only_on = match volumes::place(view, task, &self.new_homes) {
                Place::Anywhere => task.node_id.clone(),
                Place::Home { node, .. } => Some(node),
                Place::Nowhere(_) => continue,
                Place::New { constraints, .. } => {
                    requirements.add_constraints(&constraints);
                    None
                }
            };
            let Some(eviction) =
                self.nodes.make_room(view, &task.service_id, placement, &requirements, only_on.as_ref())
            else {
                continue;
            };
            let host = &self.nodes.loads()[eviction.node].node.description.hostname;
            self.outcomes[place] = Some(Outcome::Waits(format!("tasks on {host} are stopping to make room")));
            for victim in eviction.victims {
                let sentence = format!("Stopped {} on {host} to make room for {}.", describe(&victim), describe(task));
                self.evictions.push(Evicted { victim, winner: task.service_id.clone(), sentence });
            }
        }
    }
}

/// Stops the victims, and tells both services why.
pub(super) fn changes(view: &View, evictions: &[Evicted], now: Timestamp) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut notes: BTreeMap<&ServiceId, Vec<&str>> = BTreeMap::new();
    for Evicted { victim, winner, sentence } in evictions {
        changes.extend(evict::changes(view, victim));
        for service in [winner, &victim.service_id] {
            notes.entry(service).or_default().push(sentence);
        }
    }
    for (service, sentences) in notes.into_iter().filter_map(|(id, sentences)| Some((view.service(id)?, sentences))) {
        changes.push(view.edit_automation(service, |record| {
            sentences.iter().for_each(|sentence| record.note(Feature::Placement, now, sentence));
        }));
    }
    changes
}
