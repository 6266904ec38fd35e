//! Asks before a deploy goes back in the project's history, as from a clone that nobody has pulled.

use skep_model::deploys::stack::git::short;
use skep_model::deploys::stack::plan::DataPlan;

use crate::denied::{Denied, Result};
use crate::intent::Deployment;
use crate::request::Request;

/// A followed branch goes back only if a person has reset it, and a preview is disposable.
pub(super) fn check(
    request: &Request<'_>,
    deployment: &Deployment,
    effects: &mut DataPlan,
    warnings: &mut Vec<String>,
) -> Result<()> {
    let (view, stack) = (request.view, &deployment.requested.name);
    let Some(commit) = deployment.requested.source.commit.as_ref() else { return Ok(()) };
    if deployment.with_old_variables.is_some() {
        return Ok(());
    }
    effects.remarks.push(format!("The files are from commit {}.", commit.describe()));
    let running = view.coming_revision(stack).or_else(|| view.running_revision(stack)).and_then(|it| it.commit());
    let Some(running) = running.filter(|_| !deployment.is_followed && view.as_preview(stack).is_none()) else {
        return Ok(());
    };
    let (own, theirs) = (short(&commit.hash), format!("{} ({})", short(&running.hash), running.subject));
    if commit.is_behind(&running) {
        let fact = format!("commit {own} is older than commit {theirs}, which {stack} runs");
        if !deployment.consent.is_confirmed && !request.facts.is_plan {
            return Err(Denied::BadRequest(format!(
                "nothing was deployed, because {fact}.\nRun `git pull` first. `skep deploy --yes` goes back anyway"
            )));
        }
        effects.changes.push(format!("This undoes a release: {fact}. `git pull` brings the newer commits."));
        effects.needs_confirmation = true;
    } else if commit.hash != running.hash && commit.branch == running.branch && commit.lacks(&running) {
        warnings.push(format!("commit {own} does not contain commit {theirs}, which {stack} runs"));
    }
    Ok(())
}
