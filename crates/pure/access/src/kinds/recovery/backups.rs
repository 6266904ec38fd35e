//! Admits a request to back up volumes. The leader then runs the backup, and records each volume's result in the
//! backup's status.

use std::collections::BTreeSet;

use skep_model::STACK_LABEL;
use skep_model::data::backup::{BackupRun, MAX_VOLUMES_PER_RUN, SWARM_STATE, TargetSlot, Work, volume_of};
use skep_model::data::volume::{Home, Volume};
use skep_model::id::base36_25;
use skep_model::resource::{Resource, Stored};
use skep_store::{Format, ObjectKey, View};

use super::backup_target;
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::kinds::storage::volume_facts::{hostname, is_at_home};
use crate::kinds::storage::volumes::{cannot, find, report_of};
use crate::operator::Operator;
use crate::plain_copies::plain_copies;
use crate::request::Request;
use crate::selection::Selection;
use crate::volume_use::{left_out_of_backups, stack_at_home};

/// Limit of requested backups that have not ended. Restores have the same of their own, so backups cannot block them.
const MAX_OPEN_RUNS: usize = 20;
/// Most names in an audit line or a sentence.
const MAX_NAMED: usize = 10;

pub(crate) fn start(request: &Request<'_>, selection: &Selection, accepts_smaller: bool) -> Result<Admitted> {
    let view = request.view;
    request.authorize(|operator| operator.may_select(selection))?;
    backup_target::find(view, TargetSlot::First)?;
    if view.is_rehearsal() {
        return Err(Denied::BadRequest(backup_target::REHEARSAL.to_owned()));
    }
    let operator = request.operator()?;
    let (names, warnings) = match selection {
        Selection::Volumes(names) => (check_named(view, names).map(|()| names.clone())?, Vec::new()),
        Selection::Stack(stack) => gather(view, operator.as_ref(), Some(stack))?,
        Selection::All
            if operator.is_none() && view.all::<Volume>().next().is_none() && plain_to_save(view, None).is_empty() =>
        {
            ([SWARM_STATE.to_owned()].into(), Vec::new())
        }
        Selection::All => gather(view, operator.as_ref(), None)?,
    };
    let services = match &operator {
        Some(operator) => operator.may_back_up(names.clone()).map_err(Denied::Forbidden)?,
        None => Vec::new(),
    };
    let subject = list(&names);
    // The older format compares no sizes.
    let accepts_smaller = accepts_smaller && view.has_full_backups();
    let is_of_operator = operator.is_some() && view.format() >= Format::FIFTH;
    let run = BackupRun { accepts_smaller, is_of_operator, ..BackupRun::new(Work::Backup(names), true) };
    let mut admitted = create_run(request, "volume.backup", subject, run.clone())?;
    if view.backup_target(TargetSlot::Second).is_some() {
        let name = base36_25(!request.facts.id);
        admitted.batch.changes.push(view.put(Resource::new(&name, BackupRun { slot: TargetSlot::Second, ..run })));
        admitted.reply.second_run = name;
    }
    Ok(request.owning(services.into_iter().map(ObjectKey::Service), admitted).warning(warnings))
}

fn check_named(view: &View, names: &BTreeSet<String>) -> Result<()> {
    match (names.contains(SWARM_STATE), names.len()) {
        (true, 1) => Ok(()),
        (true, _) => Err(Denied::BadRequest(format!("leave {SWARM_STATE} out: every backup of volumes includes it"))),
        (false, _) => {
            let plain = plain_copies(view);
            let mut homed = names.iter().filter(|name| !plain.contains_key(*name));
            homed.try_for_each(|name| match plain.keys().find(|it| volume_of(it) == name) {
                Some(copy) if view.get::<Volume>(name).is_none_or(|it| it.status.home.node().is_none()) => {
                    Err(cannot("back up", name, &format!("each node has its own copy; name one, such as {copy}")))
                }
                _ => check_readable(view, &find(view, name)?),
            })
        }
    }
}

fn check_readable(view: &View, volume: &Stored<'_, Volume>) -> Result<()> {
    let name = volume.name;
    let refuse = |reason: String| cannot("back up", name, &reason);
    let Some(home) = volume.status.home.node() else {
        return Err(refuse(format!("it has no home; `skep volume inspect {name}` says why")));
    };
    report_of(view, home).map_err(|reason| refuse(format!("its home {reason}")))?;
    if !is_at_home(view, volume) {
        let home = hostname(view, home);
        return Err(refuse(format!(
            "its home, {home}, does not have its data; `skep volume inspect {name}` says more"
        )));
    }
    Ok(())
}

/// Returns the backups' names of the volumes without a home, of one stack or of all.
fn plain_to_save(view: &View, stack: Option<&str>) -> BTreeSet<String> {
    let mut copies = plain_copies(view);
    copies.retain(|_, copy| copy.policy.off.is_none() && (stack.is_none() || copy.stack.as_deref() == stack));
    copies.into_keys().collect()
}

/// Returns the volumes of a stack or of all stacks, and warnings about those that are left out. A volume whose home is
/// down is included: the run reports its failure, and saves the others.
fn gather(
    view: &View,
    operator: Option<&Operator<'_>>,
    stack: Option<&str>,
) -> Result<(BTreeSet<String>, Vec<String>)> {
    let is_selected = |volume: &Stored<'_, Volume>| {
        let own = stack_at_home(view, volume.name).or(volume.spec.labels.get(STACK_LABEL).map(String::as_str));
        stack.is_none_or(|stack| own == Some(stack))
            && operator.is_none_or(|operator| operator.owns_volume(volume.name).is_ok())
    };
    let switched_off = left_out_of_backups(view);
    let mut names = if operator.is_none() { plain_to_save(view, stack) } else { BTreeSet::new() };
    let mut chosen = Vec::new();
    let mut warnings = Vec::new();
    for volume in view.all::<Volume>().filter(is_selected) {
        let name = volume.name;
        match volume.status.home {
            Home::Unused | Home::Forgotten => {}
            _ if switched_off.contains(name) => {
                warnings.push(format!("{name} is left out, because its backups are switched off."))
            }
            Home::EveryHost if names.iter().any(|copy| volume_of(copy) == name) => {}
            Home::EveryHost => warnings.push(format!("{name} is left out, because each node keeps its own copy.")),
            Home::Node { .. } => chosen.push(volume),
        }
    }
    if chosen.is_empty() && names.is_empty() {
        let owner = stack.map_or_else(|| "the swarm".to_owned(), |stack| format!("the stack {stack}"));
        return Err(Denied::BadRequest(format!(
            "{owner} has no volume to back up; `skep volume ls` lists the volumes"
        )));
    }
    if names.is_empty() && chosen.iter().all(|volume| check_readable(view, volume).is_err()) {
        chosen.iter().try_for_each(|volume| check_readable(view, volume))?;
    }
    names.extend(chosen.iter().map(|volume| volume.name.to_owned()));
    Ok((names, warnings))
}

/// Admits a requested run, if it is within the limits. The reply's id is its name.
pub(in crate::kinds) fn create_run(
    request: &Request<'_>,
    action: &'static str,
    subject: String,
    run: BackupRun,
) -> Result<Admitted> {
    let work = &run.work;
    let count = work.volumes().len();
    if count > MAX_VOLUMES_PER_RUN {
        return Err(Denied::BadRequest(format!(
            "{count} volumes are too many at once, the limit is {MAX_VOLUMES_PER_RUN}: choose them by stack or by name"
        )));
    }
    let open = request.view.all::<BackupRun>().filter(|run| run.spec.is_requested && !run.status.stage.has_ended());
    let alike = open.filter(|run| std::mem::discriminant(&run.spec.work) == std::mem::discriminant(work));
    if alike.count() >= MAX_OPEN_RUNS {
        return Err(Denied::BadRequest(format!(
            "{MAX_OPEN_RUNS} such requests have not ended yet: wait, or end some with `skep volume cancel VOLUME`"
        )));
    }
    let name = base36_25(request.facts.id);
    let change = request.view.put(Resource::new(&name, run));
    Ok(request.admit_as(action, subject, vec![change]).creating(&name))
}

/// Joins names by commas, and counts those beyond [`MAX_NAMED`].
pub(in crate::kinds) fn list(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut names = names.into_iter();
    let named = Vec::from_iter(names.by_ref().take(MAX_NAMED).map(|name| name.as_ref().to_owned())).join(", ");
    match names.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
