//! Runs a temporary database server, as a service, for each restore of a database dump (ADR 0043) and for each test of
//! a database's backup (ADR 0063). The service is removed when the host has finished its job. The checks before a
//! major upgrade run in the same way.

use std::collections::BTreeSet;

use skep_model::data::backup::{BackupRun, Job, LOADER_LABEL, Loader, Part};
use skep_model::data::volume::mounts::SCOPE_LABEL;
use skep_model::deploys::stack::{DataStep, Revision};
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::services::task::{Placement, TaskSpec, TaskState};
use skep_model::{NodeId, ServiceId};
use skep_store::{Change, View};

use crate::ctx::IdSource;
use crate::dirty::Dirty;
use crate::plan::Plan;

/// A temporary server that must run on a node.
pub(crate) struct WantedLoader {
    pub(crate) key: String,
    pub(crate) node: NodeId,
    pub(crate) task: TaskSpec,
}

/// Returns the key of the part's loader, if it has one.
fn key_of(run: &str, part: &Part) -> Option<String> {
    match &part.job {
        Job::Restore { marker, load: Some(_), .. } => Some(marker.key()),
        Job::DatabaseTest(_) => Some(run.to_owned()),
        _ => None,
    }
}

/// Like a deploy it is planned last, because a new service gets its version from the log.
pub(crate) fn keep_loaders(
    plan: &mut Plan,
    dirty: &Dirty,
    of_deploys: fn(&View) -> Vec<WantedLoader>,
    ids: &mut dyn IdSource,
) {
    let view = plan.view().clone();
    if !(dirty.everything || dirty.resources) || !has_work(&view) {
        return;
    }
    let mut wanted = BTreeSet::new();
    for loader in of_deploys(&view) {
        wanted.insert(Loader::service_name(&loader.key));
        create(plan, loader, ids);
    }
    for run in view.all::<BackupRun>() {
        for (name, part) in &run.status.parts {
            let loader = match &part.job {
                Job::DatabaseTest(test) => Some(&test.loader),
                _ => run.spec.work.restorations().and_then(|all| all.get(name)?.loader.as_deref()),
            };
            let Some((key, loader)) = key_of(run.name, part).zip(loader) else { continue };
            wanted.insert(Loader::service_name(&key));
            if !part.has_begun {
                create(plan, WantedLoader { key, node: part.node.clone(), task: loader.task.clone() }, ids);
            }
        }
    }
    for service in
        view.services().filter(|it| it.spec.labels.contains_key(LOADER_LABEL) && !wanted.contains(&it.spec.name))
    {
        plan.remove_if_possible(Change::RemoveService { service_id: service.id.clone() });
    }
}

/// A swarm without backups and conversions need not look through its services.
fn has_work(view: &View) -> bool {
    super::has_state(view) || view.all::<Revision>().any(|stored| matches!(stored.spec.data_step, DataStep::Convert(_)))
}

/// Creates a loader's service, unless it exists.
fn create(plan: &mut Plan, WantedLoader { key, node, mut task }: WantedLoader, ids: &mut dyn IdSource) {
    let name = Loader::service_name(&key);
    if plan.view().service_named(&name).is_some() {
        return;
    }
    task.placement = Some(Placement { constraints: vec![format!("node.id=={node}")], ..Placement::default() });
    let labels = [(LOADER_LABEL.to_owned(), key), (SCOPE_LABEL.to_owned(), "node".to_owned())].into();
    let spec = ServiceSpec { name, labels, mode: Mode::Replicated { replicas: 1 }, task, ..ServiceSpec::default() };
    // After a refusal the service is missing, which fails the work that waits for it.
    let _ = plan.try_push(Change::CreateService(Box::new(Service::new(ServiceId::from_bits(ids.next_id()), spec))));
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
