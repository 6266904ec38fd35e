//! Stops a deploy or a rollback that would give a database's files to a server which is not made for them.

use skep_model::data::volume::database::UnsupportedStep;
use skep_model::deploys::stack::plan::DataPlan;

use crate::denied::{Denied, Result};
use crate::kinds::storage::database_files::ImageChange;
use crate::request::Request;

/// Asks first. The user has the last word, because the files may have been prepared in ways that do not show.
pub(super) fn confirm(
    request: &Request<'_>,
    stack: &str,
    change: &ImageChange<'_>,
    is_confirmed: bool,
    effects: &mut DataPlan,
) -> Result<()> {
    let Some(step) = change.unsupported_step() else { return Ok(()) };
    let (fact, advice) = change.explain(&step, Some(stack));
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
    let Some(step) = change.unsupported_step().filter(|step| !matches!(step, UnsupportedStep::OtherLibrary { .. }))
    else {
        return Ok(());
    };
    let (fact, _) = change.explain(&step, Some(stack));
    Err(Denied::BadRequest(format!(
        "nothing was rolled back, because {fact}.\nAdd --with-data to return to that version's data, or deploy that \
         image with --yes to try it on the present files"
    )))
}
