//! Builds a *note* about each volume, which every host is sent. The note names the node that holds the volume's data,
//! and the services that write to the volume (ADR 0022).
//!
//! The module also tells why a task waits when a standalone container (`docker run`) writes to the task's volume.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::data::volume::Volume;
use skep_model::data::volume::mounts::FOLDER_LABEL;
use skep_model::data::volume::occupancy::HomeNotes;
use skep_model::data::volume::writers::{HomeNote, TaskWriter};
use skep_model::resource::Stored;
use skep_model::services::task::{Task, TaskState};
use skep_store::{Format, View};

use super::record::report;
use super::uses::{Use, Uses, volumes_of};

/// The notes are empty until the hosts can report their containers, so that no task waits without a reason to show.
pub(crate) fn home_notes(view: &View) -> Arc<HomeNotes> {
    view.derived(|view| {
        if view.format() < Format::THIRD {
            return HomeNotes::new();
        }
        view.all::<Volume>().filter_map(|volume| Some((volume.name.to_owned(), note(view, &volume)?))).collect()
    })
}

fn note(view: &View, volume: &Stored<'_, Volume>) -> Option<Arc<HomeNote>> {
    let node = volume.status.home.node()?;
    let uses = Uses::of(view);
    let writes = |used: &Use| used.mounts_of(volume.name).iter().any(|mount| mount.is_written);
    let writing = uses.of_volume(volume.name).filter(|used| used.slot.is_some() && writes(used));
    let services = BTreeMap::from_iter(writing.map(|used| (&used.service.id, &used.service.spec)));
    Some(Arc::new(HomeNote {
        node: node.clone(),
        host: view.node_name(node),
        folder: volume.spec.labels.get(FOLDER_LABEL).cloned(),
        writers: services.into_values().map(TaskWriter::of).collect(),
    }))
}

/// The reason why a task's host does not start it, if a plain container writes to its data.
pub(super) fn other_writer(view: &View, task: &Task) -> Option<String> {
    let has_started = task.status.state > TaskState::Ready;
    // A pod's containers wait at each restart.
    let may_be_restarting = task.spec.pod.is_some() && !task.can_serve();
    if has_started && !may_be_restarting {
        return None;
    }
    let servers = &report(view, task.node_id.as_ref()?)?.servers;
    let notes = home_notes(view);
    volumes_of(view, task).iter().find_map(|volume| {
        let note = notes.get(volume.name)?;
        Some(note.obstacle(volume.name, &task.service_name, servers)?.reason_to_wait(&note.host))
    })
}
