//! Chooses the revision that a rollback without a number returns to.

use std::collections::BTreeSet;

use skep_model::deploys::stack::{Content, Origin, Outcome, Revision, Stack};
use skep_model::services::service::ServiceSpec;
use skep_store::View;

use super::keys;

/// Returns the revision that a rollback without a number returns to, if there is one.
pub fn rollback_target(view: &View, stack: &str) -> Option<u64> {
    default_rollback(view, stack).ok()
}

/// Returns the last good revision or, if the stack is exactly that, the last good one that differs from it. A deploy
/// that only starts a stopped stack makes an equal one.
///
/// # Errors
///
/// There is no such revision, or the newest has changed only keys and stored variables. The user may then mean the
/// last release or the old value, and a wrong guess could bring a leaked key back.
pub(super) fn default_rollback(view: &View, stack: &str) -> Result<u64, String> {
    let none = || {
        format!(
            "the stack {stack} has no earlier good revision to return to. Only `skep deploy` makes revisions; `docker \
             service rollback` and `skep backup restore` need none"
        )
    };
    let stored = view.get::<Stack>(stack).ok_or_else(none)?;
    let mut good = view.good_revisions(stack);
    let wanted = view.revision(stack, stored.spec.wanted);
    let is_changed = stored.spec.is_edited && !wanted.is_some_and(|wanted| is_only_restarted(view, wanted));
    let outcome = stored.status.ended.get(&stored.spec.wanted).map(|ended| &ended.outcome);
    let Some(wanted) = wanted.filter(|_| !is_changed && outcome.and_then(Outcome::failure).is_none()) else {
        return good.last().map(|revision| revision.number).ok_or_else(none);
    };
    good.retain(|revision| revision.number != wanted.number);
    let previous = *good.last().ok_or_else(none)?;
    match changed_values(previous, wanted).filter(|names| !names.is_empty()) {
        Some(names) => Err(ask_which(&good, wanted, &names)),
        None => Ok(good.iter().rfind(|revision| revision.content != wanted.content).unwrap_or(&previous).number),
    }
}

/// Returns the names of the keys and stored variables that `newer` has changed, or `None` if it is another release.
fn changed_values(older: &Revision, newer: &Revision) -> Option<BTreeSet<String>> {
    match &newer.origin {
        // A variable may name an image's tag.
        Origin::Variables { names } => {
            images(&older.content).eq(images(&newer.content)).then(|| names.iter().cloned().collect())
        }
        _ => keys::only_difference(&older.content, &newer.content),
    }
}

fn images(content: &Content) -> impl Iterator<Item = &String> {
    let lasting = content.services.values().filter(|entry| !entry.spec.mode.is_job());
    lasting.flat_map(|entry| entry.spec.task.containers()).map(|container| &container.image)
}

/// `earlier` has the good revisions before `wanted`, the oldest first.
fn ask_which(earlier: &[&Revision], wanted: &Revision, names: &BTreeSet<String>) -> String {
    let stack = &wanted.stack;
    let steps = earlier.iter().zip(earlier.iter().skip(1).chain([&wanted]));
    let last_release = steps.filter(|(older, newer)| changed_values(older, newer).is_none()).last();
    let to_release = match last_release {
        Some((older, _)) => {
            format!("To return to the last release, with the present values: skep rollback {stack} {}", older.number)
        }
        None => "There is no earlier release.".to_owned(),
    };
    let flags = String::from_iter(names.iter().map(|name| format!(" --give-up {name}")));
    format!(
        "nothing was rolled back, because revision {} has changed only {}.\n{to_release}\nTo return to the old value: skep \
         rollback {stack} {}{flags}",
        wanted.number,
        Vec::from_iter(names.iter().cloned()).join(", "),
        earlier.last().map_or(0, |previous| previous.number)
    )
}

/// Whether the stack is as in this revision, except for restarts. People try one before they roll a release back.
fn is_only_restarted(view: &View, revision: &Revision) -> bool {
    let wanted = &revision.content.services;
    let live = || view.services_of(&revision.stack).map(|service| &service.spec);
    let is_same = |spec: &ServiceSpec| {
        wanted.get(&spec.name).is_some_and(|entry| {
            let mut spec = spec.clone();
            spec.task.force_update = entry.spec.task.force_update;
            spec == entry.spec
        })
    };
    live().count() == wanted.len() && live().all(is_same) && live().any(|spec| *spec != wanted[&spec.name].spec)
}
