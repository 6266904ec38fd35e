//! Runs a temporary database server, as a service, for each restore of a database dump (ADR 0043) and for each test of
//! a database's backup (ADR 0063). The service is removed when the host has finished its job.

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

/// Returns the key of the part's loader, if it has one.
fn key_of(run: &str, part: &Part) -> Option<String> {
    match &part.job {
        Job::Restore { marker, load: Some(_), .. } => Some(marker.key()),
        Job::DatabaseTest(_) => Some(run.to_owned()),
        _ => None,
    }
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
            let loader = match &part.job {
                Job::DatabaseTest(test) => Some(&test.loader),
                _ => run.spec.work.restorations().and_then(|all| all.get(name)?.loader.as_deref()),
            };
            let Some((key, loader)) = key_of(run.name, part).zip(loader) else { continue };
            let name = Loader::service_name(&key);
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
pub(super) fn failure(view: &View, run: &str, part: &Part) -> Option<String> {
    let name = Loader::service_name(&key_of(run, part)?);
    let Some(service) = view.service_named(&name) else {
        return part
            .has_begun
            .then(|| format!("the service {name}, which opens the backup, was removed or lacks a secret"));
    };
    let task = view.tasks_of_service(&service.id).find(|task| task.status.state == TaskState::Rejected)?;
    Some(format!("the database that opens the backup cannot start: {}", task.status.error))
}
