//! Stops a deploy or a rollback that would give a database's files to a server which is not made for them.

use std::fmt::Display;

use skep_model::data::volume::database::UnsupportedStep;
use skep_model::deploys::stack::plan::DataPlan;

use super::database_facts::ImageChange;
use crate::denied::{Denied, Result};
use crate::request::Request;

fn step_of(change: &ImageChange<'_>) -> Option<UnsupportedStep> {
    change.database.unsupported_step(change.of_data, change.of_image)
}

/// Asks first. The user has the last word, because the files may have been prepared in ways that do not show.
pub(super) fn confirm(
    request: &Request<'_>,
    stack: &str,
    change: &ImageChange<'_>,
    is_confirmed: bool,
    effects: &mut DataPlan,
) -> Result<()> {
    let Some(step) = step_of(change) else { return Ok(()) };
    let (fact, advice) = explain(&step, stack, &change.spec.name, &change.mount.name);
    if !is_confirmed && !request.facts.is_plan {
        return Err(Denied::BadRequest(format!(
            "nothing was deployed, because {fact}.\n{advice}. `skep deploy --yes` tries it anyway"
        )));
    }
    effects.changes.push(format!("{fact}. {advice}."));
    effects.needs_confirmation = true;
    Ok(())
}

/// A return to the earlier C library passes: it is what mends indexes that were not built again.
pub(super) fn check_rollback(stack: &str, change: &ImageChange<'_>) -> Result<()> {
    let Some(step) = step_of(change).filter(|step| !matches!(step, UnsupportedStep::OtherLibrary { .. })) else {
        return Ok(());
    };
    let (fact, _) = explain(&step, stack, &change.spec.name, &change.mount.name);
    Err(Denied::BadRequest(format!(
        "nothing was rolled back, because {fact}.\nAdd --with-data to return to that version's data, or deploy that \
         image with --yes to try it on the present files"
    )))
}

/// Returns what is wrong with a step, and the way on.
fn explain(step: &UnsupportedStep, stack: &str, service: &str, volume: &str) -> (String, String) {
    let unreadable = |from: &dyn Display, to: &dyn Display| {
        format!("{service} would go from {from} to {to}, which is not made to read the files of {from} in {volume}")
    };
    match step {
        UnsupportedStep::Downgrade { from, to } => {
            (unreadable(from, to), format!("`skep rollback {stack} --with-data` returns to an earlier version's files"))
        }
        UnsupportedStep::Skip { from, to, next, duty } => {
            (unreadable(from, to), format!("Upgrade it to version {next} first{duty}"))
        }
        UnsupportedStep::OtherProduct { from, to } => {
            (unreadable(from, to), "Give the new server a new volume, and export the data into it".to_owned())
        }
        UnsupportedStep::OtherLibrary { from, to } => (
            format!(
                "{service} would go from {from} C library to {to}, which sorts text in another order, so that the \
                 indexes in {volume} would miss rows"
            ),
            format!("Keep an image with {from} library, or run `reindexdb --all` in {service} right after the deploy"),
        ),
    }
}
