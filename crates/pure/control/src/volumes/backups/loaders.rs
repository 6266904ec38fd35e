//! Runs a temporary database server, as a service, for each restore of a database dump (ADR 0043). The service loads
//! the dump, and is removed when the host has finished the restore.

use std::collections::BTreeSet;

use skep_model::ServiceId;
use skep_model::data::backup::{BackupRun, Job, LOADER_LABEL, Loader, Part};
use skep_model::data::volume::mounts::SCOPE_LABEL;
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::services::task::{Placement, TaskState};
use skep_store::{Change, View};

use crate::ctx::IdSource;
use crate::dirty::Dirty;
use crate::plan::Plan;

fn service_name(part: &Part) -> Option<(String, String)> {
    let Job::Restore { marker, load: Some(_), .. } = &part.job else { return None };
    Some((Loader::service_name(&marker.key()), marker.key()))
}

/// Like a deploy it is planned last, because a new service gets its version from the log.
pub(crate) fn keep_loaders(plan: &mut Plan, dirty: &Dirty, ids: &mut dyn IdSource) {
    let view = plan.view().clone();
    if !(dirty.everything || dirty.resources) || !super::has_state(&view) {
        return;
    }
    let mut wanted = BTreeSet::new();
    for run in view.all::<BackupRun>() {
        for (name, part) in &run.status.parts {
            let loader = run.spec.work.restorations().and_then(|all| all.get(name)?.loader.as_ref());
            let Some(((name, key), loader)) = service_name(part).zip(loader) else { continue };
            wanted.insert(name.clone());
            if view.service_named(&name).is_some() || part.has_begun {
                continue;
            }
            let mut task = loader.task.clone();
            task.placement =
                Some(Placement { constraints: vec![format!("node.id=={}", part.node)], ..Placement::default() });
            let labels = [(LOADER_LABEL.to_owned(), key), (SCOPE_LABEL.to_owned(), "node".to_owned())].into();
            let spec =
                ServiceSpec { name, labels, mode: Mode::Replicated { replicas: 1 }, task, ..ServiceSpec::default() };
            // After a refusal the service is missing, which fails the restore.
            let _ =
                plan.try_push(Change::CreateService(Box::new(Service::new(ServiceId::from_bits(ids.next_id()), spec))));
        }
    }
    for service in
        view.services().filter(|it| it.spec.labels.contains_key(LOADER_LABEL) && !wanted.contains(&it.spec.name))
    {
        plan.remove_if_possible(Change::RemoveService { service_id: service.id.clone() });
    }
}

/// The reason why a part's loader will not start. Its host reports all later failures.
pub(super) fn failure(view: &View, part: &Part) -> Option<String> {
    let (name, _) = service_name(part)?;
    let Some(service) = view.service_named(&name) else {
        return part
            .has_begun
            .then(|| format!("the service {name}, which loads the dump, was removed or lacks a secret"));
    };
    let task = view.tasks_of_service(&service.id).find(|task| task.status.state == TaskState::Rejected)?;
    Some(format!("the database that loads the dump cannot start: {}", task.status.error))
}
