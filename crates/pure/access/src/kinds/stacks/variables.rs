//! Changes the variables that the swarm stores for a stack's Compose files (ADR 0051). Such a change updates only the
//! services that the new values affect, and runs no job.

use std::collections::BTreeSet;

use skep_model::data::volume::database::Database;
use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::stack::variables::{VariableChange, Variables, differences, name_at};
use skep_model::deploys::stack::{Content, DataStep, Origin, Revision, Stack};
use skep_model::resource::ResourceKey;
use skep_model::services::service::ServiceSpec;
use skep_model::services::storage::holds_data;
use skep_store::{Change, View};

use super::present::Present;
use super::revisions::{self, Draft};
use super::{merge, selection, specs, steps};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::intent::Deployment;
use crate::request::Request;

pub fn origin_of_change(before: &Variables, after: &Variables) -> Origin {
    Origin::Variables { names: differences(before, after).into_iter().map(|(name, _)| name.to_owned()).collect() }
}

/// Changes the variables, and no service.
pub(crate) fn store(
    request: &Request<'_>,
    stack: &str,
    change: &VariableChange,
    author: &str,
    basis: &str,
) -> Result<Admitted> {
    let (view, present) = (request.view, Present::open(request, stack, basis)?);
    let before = view.stack_variables(stack);
    let variables = change.apply(&before).map_err(|invalid| Denied::BadRequest(invalid.0))?;
    let Some(current) = view.current_files(stack) else {
        let mut admitted = request.admit_as(
            "stack.variables",
            stack,
            Vec::from_iter(super::kept_variables::keep_variables(view, stack, variables)),
        );
        // This changes nothing, and is refused if a deploy has come before it.
        admitted.batch.changes.push(match &present.stored {
            Some(stored) => view.put(stored.with_status(stored.status.clone())),
            None => Change::Delete { key: ResourceKey::of::<Stack>(stack), version: 0 },
        });
        return Ok(admitted);
    };
    let with_variables = |revision: &Revision| {
        let mut source = revision.source.clone();
        source.set_variables(variables.clone(), &revision.source.running_variables());
        source
    };
    check_is_idle(&present)?;
    // A new revision would count as a deploy that has succeeded, although nothing runs.
    if view.is_taken_down(stack) || view.failed_first_deploy(stack).is_some() {
        let fallback = present.good.filter(|good| good.number != current.number && !good.source.files.is_empty());
        let rewritten = fallback.into_iter().chain([current]).map(|revision| {
            revisions::storing(&present, Revision { source: with_variables(revision), ..revision.clone() })
        });
        let mut admitted = request.admit_as("stack.variables", stack, rewritten.collect::<Result<_>>()?);
        admitted
            .batch
            .changes
            .extend(present.stored.iter().map(|stored| view.put(stored.with_status(stored.status.clone()))));
        return Ok(admitted);
    }
    if present.coming.is_some() {
        return Err(Denied::BadRequest(format!(
            "{stack} is being deployed, and a failure would undo the change: try again after that"
        )));
    }
    let draft = Draft {
        tries: None,
        origin: origin_of_change(&before, &variables),
        author,
        content: selection::unchanged(&present),
        source: &with_variables(current),
        takes_back_writers: false,
        data_step: DataStep::default(),
        starts: Vec::new(),
    };
    Ok(steps::first_batch(request, vec![revisions::propose(request, &present, &present.base(), draft)?]))
}

/// A new revision would end a rollback or a restore halfway. A deploy that is under way goes on in it.
fn check_is_idle(present: &Present<'_>) -> Result<()> {
    let is_busy =
        present.stored.as_ref().is_some_and(|stored| !stored.spec.is_edited && stored.spec.is_busy(stored.status));
    let work = match present.coming.map(|coming| &coming.data_step) {
        _ if !is_busy => return Ok(()),
        Some(DataStep::BackUp | DataStep::Skip) => return Ok(()),
        Some(DataStep::Convert(_)) => "is moving its database to a new version",
        Some(DataStep::Restore(_)) if present.view.as_preview(present.name).is_some() => {
            "is still being deployed from its backup"
        }
        Some(DataStep::Restore(_)) | None => "is being rolled back",
    };
    Err(Denied::BadRequest(format!("the stack {} {work}: try again after that", present.name)))
}

/// A deploy must not undo a change that came after its files were loaded.
pub(super) fn check_are_current(view: &View, deployment: &Deployment) -> Result<()> {
    let loaded = deployment.with_old_variables.as_ref().unwrap_or(&deployment.requested);
    if loaded.source.variables != view.stack_variables(&loaded.name) {
        // With this kind of error a followed branch tries again.
        return Err(Denied::Internal(format!("the variables of {} have just changed: try again", loaded.name)));
    }
    Ok(())
}

/// Limits `content` to the services of a first deploy that has failed, which a new variable tries again. Returns their
/// names.
pub(super) fn limit_to_failed(failed: &Revision, content: &mut Content) -> BTreeSet<String> {
    let names = BTreeSet::from_iter(failed.content.services.keys().cloned());
    content.services.retain(|name, _| names.contains(name));
    content.services.values_mut().for_each(|entry| entry.gates.retain(|gate| names.contains(&gate.service)));
    names
}

/// Limits `content` to its differences from `old`, which the same files give with the old variables. Returns the names
/// of the services that change. `request` has the uploads.
pub(super) fn limit(
    request: &Request<'_>,
    present: &Present<'_>,
    old: &Content,
    content: &mut Content,
    warnings: &mut Vec<String>,
) -> Result<BTreeSet<String>> {
    check_is_idle(present)?;
    let running = selection::unchanged(present);
    let mut chosen = BTreeSet::new();
    // Its next start changes the password in its data, and the other services are then most likely its clients.
    let has_known_database = content.services.iter().any(|(name, entry)| {
        let is_changed = running.services.get(name).is_some_and(|live| passwords(&live.spec) != passwords(&entry.spec));
        is_changed && Database::of(&entry.spec.task.container).is_some_and(Database::follows_passwords)
    });
    for (name, entry) in content.services.iter_mut().filter(|(name, entry)| old.services.get(*name) != Some(entry)) {
        let short_name = entry.spec.short_name().to_owned();
        let has_run_once =
            present.live.get(name.as_str()).is_some_and(|service| super::chores::runs_once(present.view, service));
        let Some(live) = running.services.get(name).filter(|_| !is_one_off(&entry.spec) && !has_run_once) else {
            warnings.push(format!("{short_name} does not run now, and gets the change with the next deploy"));
            continue;
        };
        if let Some(old) = old.services.get(name) {
            *entry = merge::services(old, entry, live)?;
            specs::admit(request, present, None, entry).map_err(|denied| denied.about("service", name))?;
        }
        if !has_known_database
            && entry.spec.task.mounts().any(|mount| !mount.read_only && holds_data(mount))
            && passwords(&live.spec) != passwords(&entry.spec)
        {
            warnings
                .push(format!("if {short_name} is a database, its data has the old password: change it in there too"));
        }
        chosen.insert(name.clone());
    }
    selection::keep_others(present, &chosen, content).map(|()| chosen)
}

fn passwords(spec: &ServiceSpec) -> Vec<&str> {
    let container = &spec.task.container;
    let is_password = |name: &str| name.to_ascii_uppercase().contains("PASSWORD");
    let secrets =
        container.secrets.iter().filter(|used| is_password(&used.file.name)).map(|used| used.secret_id.as_str());
    container.env.iter().map(String::as_str).filter(|line| is_password(line)).chain(secrets).collect()
}

/// An older worker would mount a secret variable as a file.
pub(super) fn has_secret_ones(content: &Content) -> bool {
    let containers = content.services.values().flat_map(|entry| entry.spec.task.containers());
    containers.flat_map(|container| &container.secrets).any(|used| name_at(&used.file.name).is_some())
}
