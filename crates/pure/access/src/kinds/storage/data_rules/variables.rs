//! Finds the environment variables that would lose their value in a deploy.
//!
//! Without this check, a deploy from a clone without `.env`, or from a shell without its exports, would empty passwords
//! and bring defaults back.

use skep_model::deploys::stack::Origin;
use skep_model::deploys::stack::request::StackRequest;
use skep_model::services::service::ServiceSpec;
use skep_model::worker::mask::secret_in_variable;

use super::comparison::{Comparison, stack_of};
use super::findings::Findings;

/// `docker stack deploy` puts the variables in by itself, so the swarm sees only that a password has become empty.
pub(super) fn check_passwords(swarm: &Comparison<'_>, spec: &ServiceSpec, findings: &mut Findings<'_>) {
    // `skep env set` names the variable.
    let is_named = swarm.revision_of(spec).is_some_and(|revision| matches!(revision.origin, Origin::Variables { .. }));
    let Some(old) = swarm.earlier(spec).filter(|_| !is_named) else { return };
    let lines = |spec: &ServiceSpec| Vec::from_iter(spec.task.containers().flat_map(|it| it.env.clone()));
    let after = lines(spec);
    if swarm.revision_of(spec).is_none() {
        check_defaults(swarm, spec, [&lines(old), &after], findings);
    }
    for line in lines(old).iter().filter(|line| !after.contains(line)) {
        let Some((name, value)) = line.split_once('=') else { continue };
        let Some(password) = secret_in_variable(line) else {
            let is_unnoticed = after.contains(&format!("{name}=")) && swarm.revision_of(spec).is_none();
            let remark = || format!("The variable {name} of {} has lost its value, and is empty.", spec.name);
            findings.effects.extend(is_unnoticed.then(remark));
            continue;
        };
        let is_emptied = |(at, _): (usize, &str)| {
            after.contains(&format!("{name}={}{}", &value[..at], &value[at + password.len()..]))
        };
        if value.match_indices(password).any(is_emptied)
            && let Some(consent) = findings.missing_consent(spec, name)
        {
            findings.refusals.push(format!(
                "{}, because the password in {name} of {} would be empty.\nSet its variable, as the last deploy \
                 did.\nTo empty it, {consent}",
                findings.outcome(spec),
                spec.name
            ));
        }
    }
}

/// `docker stack deploy` reads no `.env`, so values fall back to the defaults in the files that `skep deploy` has sent.
/// A user may also have typed such a value, so only a password is refused.
fn check_defaults(
    swarm: &Comparison<'_>,
    spec: &ServiceSpec,
    [before, after]: [&[String]; 2],
    findings: &mut Findings<'_>,
) {
    let Some(revision) = stack_of(spec).and_then(|stack| swarm.view.last_good(stack)) else { return };
    let references = revision.source.files.values().flat_map(|text| text.split("${").skip(1));
    let defaults = Vec::from_iter(references.filter_map(|text| text.split_once('}')?.0.split_once('-')));
    for (name, value) in after.iter().filter_map(|line| line.split_once('=')) {
        let Some(old) = before.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')) else { continue };
        let is_new = |default: &str| value.contains(default) && !old.contains(default);
        let Some((variable, _)) = defaults.iter().find(|(_, default)| is_new(default)) else { continue };
        let (service, variable) = (&spec.name, variable.trim_end_matches(':'));
        let advice = "`docker stack deploy` reads no .env; `skep deploy` does";
        let [old_line, new_line] = [old, value].map(|value| format!("{name}={value}"));
        let is_password = secret_in_variable(&old_line) != secret_in_variable(&new_line);
        match findings.missing_consent(spec, name).filter(|_| is_password) {
            None => {
                findings.effects.push(format!("{name} of {service} now has the default of ${{{variable}}}. {advice}."))
            }
            Some(consent) => findings.refusals.push(format!(
                "{}, because the password in {name} of {service} would be the default of ${{{variable}}}. \
                 {advice}.\nTo take the default, {consent}",
                findings.outcome(spec)
            )),
        }
    }
}

/// Returns whether the deploy loses any variable, with or without consent.
pub(super) fn check_unset(requested: &StackRequest, findings: &mut Findings<'_>) -> bool {
    let (given_up, lost): (Vec<_>, Vec<_>) =
        requested.lost_variables.iter().partition(|(name, _)| findings.has_flag_for(name));
    findings.effects.extend(given_up.iter().map(|(name, _)| format!("The variable {name} loses its value.")));
    if !lost.is_empty() {
        let names = Vec::from_iter(lost.iter().map(|(name, origin)| format!("{name} (from {origin})"))).join(", ");
        let flags = Vec::from_iter(lost.iter().map(|(name, _)| format!("--give-up {name}"))).join(" ");
        let values = Vec::from_iter(lost.iter().map(|(name, _)| format!("{name}=VALUE"))).join(" ");
        let values = if lost.iter().all(|(_, origin)| *origin == ".env") { "--from .env" } else { &values };
        findings.refusals.push(format!(
            "nothing was deployed, because the services would lose variables that the last deploy had: {names}.\nBring \
             them along, or let the stack keep them for every clone: skep env set -p {} {values}\nTo go on with \
             their defaults or empty, add: {flags}",
            requested.name
        ));
    }
    !requested.lost_variables.is_empty()
}
