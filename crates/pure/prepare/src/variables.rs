//! Prepares the deploy that a change of a stack's variables causes (`skep env`). It reuses the Compose files of the
//! stack's current revision.

use skep_access::{Deployment, origin_of_change, stack_basis};
use skep_compose::Problem;
use skep_model::deploys::stack::git::GitSource;
use skep_model::deploys::stack::variables::{VariableChange, Variables};
use skep_store::View;
use skep_translate::{Bundle, check_change, monitor_of};

use crate::load::load;

pub struct VariablesChange {
    pub deployment: Deployment,
    pub warnings: Vec<String>,
}

/// Returns `None` if the change is only to be stored.
pub fn change_variables(
    view: &View,
    stack: &str,
    change: &VariableChange,
    author: &str,
) -> Result<Option<VariablesChange>, Problem> {
    let apply = |variables: &Variables| change.apply(variables).map_err(|invalid| Problem::new(invalid.0));
    let before = view.stack_variables(stack);
    let after = apply(&before)?;
    let current = view.current_files(stack).or_else(|| view.failed_first_deploy(stack));
    let mut warnings = check_change(current.map(|revision| &revision.source), &before, change)?;
    let Some(base) = current.filter(|_| !change.no_deploy && !view.is_taken_down(stack)) else { return Ok(None) };

    // The variables that wait for the next deploy go on waiting, unless this is the stack's first deploy once more.
    let is_retry = view.failed_first_deploy(stack).is_some();
    let running = if is_retry { before.clone() } else { base.source.running_variables() };
    let mut wanted = running.clone();
    wanted.retain(|name, _| !change.unset.contains(name));
    wanted.extend(after.iter().filter(|(name, _)| change.set.contains_key(*name)).map(|(k, v)| (k.clone(), v.clone())));

    let load_with = |variables: &Variables, stored: Variables| {
        let mut bundle = Bundle::default();
        (bundle.name, bundle.stack_variables) = (stack.to_owned(), variables.clone());
        // The person knows that the stack's value wins over that of a file.
        bundle.edited = Some([].into());
        let mut translation = load(view, bundle, Some(base), monitor_of(&base.source)).map_err(|problem| {
            Problem::new(format!("{problem}\nNothing was changed. --no-deploy keeps a change for the next deploy."))
        })?;
        translation.requested.source.set_variables(stored, variables);
        Ok::<_, Problem>(translation)
    };
    let new = load_with(&wanted, after)?;
    let old = load_with(&running, before)?;
    match view.get::<GitSource>(stack).filter(|source| !source.status.refusal.is_empty()) {
        // The variable is probably meant for that commit, whose files are not the ones that were loaded.
        Some(source) => warnings.push(format!("the refused commit {:.7} is tried again", source.status.commit)),
        None => warnings
            .extend(new.warnings.iter().filter(|warning| !old.warnings.contains(warning)).map(Problem::to_string)),
    }
    warnings.extend(used_by_failed_edit(view, stack, change));
    let deployment = Deployment {
        with_old_variables: Some(old.requested),
        origin: origin_of_change(&running, &wanted),
        basis: stack_basis(view, stack),
        ..Deployment::new(new.requested, author)
    };
    Ok(Some(VariablesChange { deployment, warnings }))
}

/// Returns a warning if the variable was probably set for a deploy that has been rolled back.
fn used_by_failed_edit(view: &View, stack: &str, change: &VariableChange) -> Option<String> {
    let current = view.current_files(stack)?;
    let failed = view.revisions(stack).pop().filter(|newest| newest.number > current.number)?;
    let names = |text: &String| change.set.keys().any(|name| text.contains(name.as_str()));
    (failed.source.files != current.source.files && failed.source.files.values().any(names))
        .then(|| format!("the files of revision {} were rolled back: deploy them again", failed.number))
}
