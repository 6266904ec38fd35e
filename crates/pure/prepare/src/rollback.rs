//! Prepares a rollback, which takes an old revision's files and images with the present stored variables and passwords
//! (ADR 0051).
//!
//! The old files are loaded twice: as they were, and with those values. Admission control then applies the difference
//! between the two results to the old revision.

use std::collections::BTreeSet;

use skep_access::{Deployment, StackRollback, rollback_target, stack_basis};
use skep_compose::Problem;
use skep_model::deploys::stack::keys::{key_in, key_in_line};
use skep_model::deploys::stack::request::StackRequest;
use skep_model::deploys::stack::variables::{StackVariable, Variables, differences};
use skep_model::deploys::stack::{Revision, Source};
use skep_store::View;
use skep_translate::{Bundle, local_variables, monitor_of};

use crate::load::{complete, translate};

/// Completes a request for a rollback. Admission control refuses one whose revision does not exist.
pub fn roll_back(view: &View, mut rollback: StackRollback) -> Result<StackRollback, Problem> {
    let stack = rollback.stack.clone();
    let target = rollback.to.or_else(|| rollback_target(view, &stack)).and_then(|to| view.revision(&stack, to));
    let Some(target) = target.filter(|target| !target.source.files.is_empty()) else { return Ok(rollback) };
    let without_files = Source { variables: view.stack_variables(&stack), ..Source::default() };
    let present = view.current_files(&stack).map_or(&without_files, |revision| &revision.source);
    let values = Values::choose(target, present, &rollback.consent.leave_data);
    let kept = Vec::from_iter(values.kept_stored.iter().chain(&values.kept_local).cloned());

    // The variables must not change between this and the write.
    if rollback.basis.is_empty() {
        rollback.basis = stack_basis(view, &stack);
    }
    let mut source = target.source.clone();
    if !kept.is_empty() || values.has_new_secret {
        let load = |variables: &Variables, names: &BTreeSet<String>| {
            let mut bundle = Bundle::default();
            (bundle.name, bundle.stack_variables) = (stack.clone(), variables.clone());
            bundle.commit = target.commit();
            bundle.take_variables(&target.source, present, names);
            complete(view, &mut bundle, target)?;
            bundle.keep_images();
            translate(view, bundle, monitor_of(&target.source)).map(|translation| translation.requested)
        };
        let advise = |problem: Problem| {
            let flags = String::from_iter(kept.iter().map(|name| format!(" --give-up {name}")));
            let advice = if kept.is_empty() {
                String::new()
            } else {
                format!("\nTo return to their old values too, add:{flags}")
            };
            Problem::new(format!(
                "nothing was rolled back, because revision {} cannot be loaded with the present variables: \
                 {problem}{advice}",
                target.number
            ))
        };
        let mut new = load(&values.stored, &values.kept_local).map_err(advise)?;
        let old = load(&target.source.running_variables(), &BTreeSet::new()).map_err(advise)?;
        rollback.keys.warnings = keep_images(&old, &mut new);
        source.clone_from(&new.source);
        let deployment = Deployment::new(new, &rollback.author);
        let deployment = Deployment { with_old_variables: Some(old), consent: rollback.consent.clone(), ..deployment };
        rollback.keys.reloaded = Some(Box::new(deployment));
    }
    source.set_variables(values.stored.clone(), &values.stored);
    rollback.keys.source = Some(Box::new(source));
    (rollback.keys.kept, rollback.keys.given_up) = (kept, values.given_up);
    Ok(rollback)
}

/// The variables of a rollback.
struct Values {
    /// The stack's variables afterwards. Those that have waited for a deploy count too.
    stored: Variables,
    /// The stored variables that stay, and differ from the old revision's.
    kept_stored: BTreeSet<String>,
    /// The same for the passwords in env files and in the shell.
    kept_local: BTreeSet<String>,
    /// The variables that return to their old values on request, each with that value.
    given_up: Vec<(String, String)>,
    /// True if one of those is secret now, and was not in the old revision.
    has_new_secret: bool,
}

impl Values {
    fn choose(target: &Revision, present: &Source, asked: &[String]) -> Self {
        let containers = target.content.services.values().flat_map(|entry| entry.spec.task.containers());
        let lines = containers.flat_map(|container| &container.env);
        let passwords = Vec::from_iter(lines.filter_map(|line| key_in_line(line)));
        // A person may name the variable of `.env`, or the container's variable that is made from it.
        let is_given_up = |name: &str, old: &str| {
            let is_asked = |name: &str| asked.iter().any(|asked| asked == name);
            is_asked(name) || passwords.iter().any(|(name, password)| is_asked(name) && *password == old)
        };
        let (old_stored, old_local) = (target.source.running_variables(), local_variables(&target.source));
        let old_value = |name: &str| {
            let stored = old_stored.get(name).map(|variable| &variable.value);
            stored.or(old_local.get(name).map(|local| &local.value)).cloned().unwrap_or_default()
        };
        let mut values = Self {
            stored: present.variables.clone(),
            kept_stored: BTreeSet::new(),
            kept_local: BTreeSet::new(),
            given_up: Vec::new(),
            has_new_secret: false,
        };
        for name in Vec::from_iter(differences(&old_stored, &values.stored).iter().map(|it| it.0.to_owned())) {
            let old = old_value(&name);
            if !is_given_up(&name, &old) {
                values.kept_stored.insert(name);
                continue;
            }
            // A variable that has become secret stays so, also if its old value came from a file.
            let is_secret = values.stored.remove(&name).is_some_and(|variable| variable.is_secret);
            let mut restored = old_stored.get(&name).cloned();
            if is_secret && !old.is_empty() && !restored.as_ref().is_some_and(|variable| variable.is_secret) {
                restored = Some(StackVariable { value: old.clone(), is_secret });
                values.has_new_secret = true;
            }
            values.stored.extend(restored.map(|variable| (name.clone(), variable)));
            values.given_up.push((name, old));
        }
        let present_local = local_variables(present);
        let present_values = Vec::from_iter(
            present_local.values().map(|it| &it.value).chain(present.variables.values().map(|it| &it.value)),
        );
        // A key that has only got another name has not been removed.
        let removed = old_local.iter().filter(|(name, old)| {
            let is_set = present_local.contains_key(*name) || present.variables.contains_key(*name);
            let is_password = key_in(name, &old.value).is_some();
            old.is_from_file
                && is_password
                && !is_set
                && !present_values.contains(&&old.value)
                && !present.files.is_empty()
        });
        for (name, old) in removed {
            match is_given_up(name, &old.value) {
                true => values.given_up.push((name.clone(), old.value.clone())),
                false => _ = values.kept_local.insert(name.clone()),
            }
        }
        for (name, local) in present_local {
            let old = old_value(&name);
            let is_password = |value: &str| key_in(&name, value).is_some();
            let was_password = is_password(&old) || passwords.iter().any(|(_, password)| *password == old);
            // A stored variable may have moved into a file.
            let has_moved = values.kept_stored.contains(&name) && !values.stored.contains_key(&name);
            let was_set = old_local.contains_key(&name) || old_stored.contains_key(&name);
            let has_changed = was_set && old != local.value && (was_password || is_password(&local.value));
            if is_given_up(&name, &old) {
                values.given_up.extend((old != local.value).then_some((name, old)));
            } else if has_moved || has_changed {
                values.kept_stored.remove(&name);
                values.kept_local.insert(name);
            }
        }
        values
    }
}

/// Gives the services of `new` the images of `old`. Returns a warning for each image that a variable would change.
fn keep_images(old: &StackRequest, new: &mut StackRequest) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, service) in &mut new.services {
        let Some(old) = old.services.get(name) else { continue };
        if service.spec.task.container.image != old.spec.task.container.image {
            warnings.push(format!(
                "{} returns to its old image, although a stored variable names {}. The next deploy takes that image \
                 again, unless `skep env set` changes the variable",
                service.spec.short_name(),
                service.spec.task.container.image
            ));
            skep_translate::set_image(service, &old.spec.task.container.image);
        }
    }
    warnings
}
