//! Has a temporary server of a database's new major version show that it has the extensions and logins of the old one,
//! before that is closed (ADR 0058). The server is a loader, and answers by its exit code.

use skep_model::Timestamp;
use skep_model::data::backup::Loader;
use skep_model::data::volume::Volume;
use skep_model::data::volume::database::{Database, UpgradeNeed};
use skep_model::deploys::stack::{Conversion, DataStep, Failure, Phase, Revision, Stack};
use skep_model::services::task::{START_SCRIPT_LABEL, Task, TaskState};
use skep_model::time::in_words;
use skep_store::View;

use super::Next;
use crate::census::patience;
use crate::plan::Plan;
use crate::volumes::WantedLoader;

/// Returns the key of each check's loader, with the name of the volume.
fn checks<'a>(view: &View, revision: &'a Revision) -> Vec<(String, &'a String, &'a Conversion)> {
    let DataStep::Convert(conversions) = &revision.data_step else { return Vec::new() };
    let attempt = super::images::attempt_of(view, revision);
    let with_needs = conversions.iter().filter(|(_, conversion)| !conversion.needs.is_empty());
    with_needs.enumerate().map(|(index, (name, it))| (format!("upgrade-{attempt}-{index}"), name, it)).collect()
}

/// The loaders of all deploys that have not come further.
pub(crate) fn upgrade_checks(view: &View) -> Vec<WantedLoader> {
    let fetching = view.all::<Stack>().filter_map(|stack| {
        let rollout = stack.status.rollout.as_ref().filter(|rollout| rollout.phase == Phase::Fetching)?;
        view.revision(stack.name, rollout.revision)
    });
    let loaders = fetching.flat_map(|revision| checks(view, revision)).filter_map(|(key, volume, conversion)| {
        let node = view.get::<Volume>(volume)?.status.home.node()?.clone();
        let mut task = conversion.loader.task.clone();
        let script = Database::of(&task.container)?.check_command(&conversion.needs);
        task.container.labels.insert(START_SCRIPT_LABEL.to_owned(), script);
        // It has nothing to keep.
        "SIGKILL".clone_into(&mut task.container.stop_signal);
        Some(WantedLoader { key, node, task })
    });
    loaders.collect()
}

/// Returns `None` once every new image has met its needs.
pub(super) fn await_checks(plan: &mut Plan, view: &View, wanted: &Revision, since: Timestamp) -> Option<Next> {
    let mut next = None;
    for (key, _, conversion) in checks(view, wanted) {
        let loader = view.service_named(&Loader::service_name(&key));
        let mut tasks = loader.into_iter().flat_map(|loader| view.tasks_of_service(&loader.id));
        // The fetch of the images has had the first half.
        let time = 2 * patience(&wanted.content.services.get(&conversion.offline.name)?.spec);
        let fault = match tasks.find(|task| task.status.state.is_terminal()) {
            Some(task) if task.status.state == TaskState::Complete => continue,
            Some(task) => fault_of(task, &conversion.needs),
            None if plan.has_come(since.plus(time)) => format!(
                "has a new image that did not start on an empty volume within {}; the label skep.update-deadline \
                 allows more",
                in_words(time)
            ),
            None => {
                next = Some(Next::Wait);
                continue;
            }
        };
        let service = conversion.offline.name.clone();
        return Some(Next::Fail(Failure { reason: format!("{service} {fault}"), service, task: None }));
    }
    next
}

fn fault_of(task: &Task, needs: &[UpgradeNeed]) -> String {
    let unmet = task.status.container.as_ref().and_then(|container| UpgradeNeed::unmet(needs, container.exit_code));
    unmet.map_or_else(
        || {
            format!(
                "has a new image that does not start on an empty volume without a network, so it could not load the \
                 data ({}). Check its variables, its command and its first-start scripts",
                task.status.error
            )
        },
        UpgradeNeed::refusal,
    )
}
