//! Adds some last details to a task just before the leader sends the task to its host.
//!
//! Every task gets the image for the host's CPU architecture, and in a rehearsal or a sealed copy a label that keeps it
//! from opening connections. A task of `skep deploy` may also get:
//!
//! - the host name that the first container of the same replica had, because stored data can depend on that name;
//! - a label that lists the services it depends on;
//! - a label with a script that updates the passwords in its database;
//! - a low CPU and out-of-memory priority, if its stack is a preview (a temporary copy of another stack).
//!
//! These additions are not stored, so no task is replaced when they change. A host with an older release of skep treats
//! the labels as ordinary labels.

use std::sync::Arc;

use skep_model::STACK_LABEL;
use skep_model::containers::priority::{LOW_CPU_SHARES, PREVIEW_OOM_SCORE};
use skep_model::services::task::{NEEDS_LABEL, SEALED_LABEL, START_SCRIPT_LABEL, Task};
use skep_store::View;

use crate::orchestrate::start_order::lasting_gates;
use crate::volumes::continuity;

pub(super) fn complete(view: &View, task: &Arc<Task>) -> Arc<Task> {
    let mut completed = crate::architectures::for_its_node(view, task);
    if task.is_live() && is_sealed(view, task) {
        for (_, container) in Arc::make_mut(&mut Arc::make_mut(&mut completed).spec).containers_mut() {
            container.labels.insert(SEALED_LABEL.to_owned(), String::new());
        }
    }
    if !task.is_live() || task.spec.container.extras.is_none() {
        return completed;
    }
    let gates = view.service(&task.service_id).map(|service| lasting_gates(view, service)).unwrap_or_default();
    let needs = Vec::from_iter(gates.iter().map(|gate| gate.service.as_str())).join(",");
    let needs = (!needs.is_empty()).then(|| (NEEDS_LABEL.to_owned(), needs));
    let script = continuity::start_script(view, task).map(|script| (START_SCRIPT_LABEL.to_owned(), script));
    let host_name = continuity::host_name(view, task);
    if needs.is_some() || script.is_some() || host_name.is_some() {
        let container = &mut Arc::make_mut(&mut Arc::make_mut(&mut completed).spec).container;
        container.labels.extend(needs.into_iter().chain(script));
        host_name.into_iter().for_each(|name| container.hostname.clone_from(name));
    }
    if view.service(&task.service_id).is_some_and(|service| view.preview_with(&service.spec).is_some()) {
        for (_, container) in Arc::make_mut(&mut Arc::make_mut(&mut completed).spec).containers_mut() {
            container.oom_score_adj = container.oom_score_adj.max(PREVIEW_OOM_SCORE);
            container.extras.iter_mut().for_each(|extras| extras.cpu_shares = LOW_CPU_SHARES);
        }
    }
    completed
}

/// Whether the task has production's keys without being production.
fn is_sealed(view: &View, task: &Task) -> bool {
    view.is_rehearsal()
        || task.service_labels.get(STACK_LABEL).is_some_and(|stack| view.sealed_copy_of(stack).is_some())
}
