//! Applies the variables that the swarm stores for a stack to its Compose project (ADR 0051).
//!
//! While the project is loaded, a placeholder stands in for each secret variable, so that no message or spec can
//! contain the value. At the end, the real value replaces the placeholder in the stack's secrets. A container's
//! environment variable that contains the placeholder is turned into a secret.

use std::collections::BTreeMap;

use skep_compose::{Files, Node, Problem};
use skep_model::containers::secret::{SecretBytes, TEMPLATING_GOLANG};
use skep_model::deploys::stack::Source;
use skep_model::deploys::stack::request::{BlobRequest, StackRequest};
use skep_model::deploys::stack::variables::{SECRET_FOLDER, VariableChange, Variables};
use skep_model::services::task::FileTarget;
use skep_model::text::nearest;

use crate::build::Build;
use crate::input::{Input, Result};
use crate::names;
use crate::placeholders::split;
use crate::source::local_variables;

/// Limit of the secret values in all their uses together.
const MAX_REVEALED_BYTES: usize = 8 << 20;

/// Refuses a secret variable in a place that would store and show it as plain text.
pub(crate) fn check_places(input: &Input<'_>) -> Result<()> {
    check_below(input, &input.project.root, &mut Vec::new())
}

fn check_below<'a>(input: &Input<'_>, node: &'a Node, keys: &mut Vec<&'a str>) -> Result<()> {
    match keys[..] {
        ["services", _, "environment"] | ["services", _, "pre_start", "environment"] | ["secrets", _, "content"] => {
            return Ok(());
        }
        [key] | [_, _, key] if key.starts_with("x-") => return Ok(()),
        _ => {}
    }
    if let Some((_, name, _)) = node.as_str().and_then(split) {
        let message = format!(
            "{name} is secret, but would be shown as plain text here. Pass it under `environment` or `secrets`; \
             a command with `sh -c` reads it as $${name}. After `skep env unset {name}` it can be set as a public one"
        );
        return Err(input.refuse(node, message));
    }
    node.items().iter().try_for_each(|item| check_below(input, item, keys))?;
    for (key, entry) in node.entries() {
        keys.push(key);
        check_below(input, entry, keys)?;
        keys.pop();
    }
    Ok(())
}

/// Replaces the placeholders, which are left only in variables and secrets.
pub(crate) fn reveal(input: &Input<'_>, requested: &mut StackRequest, builds: &mut [Build]) -> Result<()> {
    let variables = &input.bundle.stack_variables;
    if !variables.values().any(|variable| variable.is_secret) {
        return Ok(());
    }
    move_into_secrets(input, requested);
    let mut budget = MAX_REVEALED_BYTES;
    let value = |name: &str| variables.get(name).map_or("", |variable| &variable.value);
    for secret in requested.secrets.values_mut() {
        let is_template = secret.templating.is_some();
        let text =
            |name: &str| Ok(if is_template { crate::template::literal(value(name)) } else { value(name).to_owned() });
        fill_in(&mut secret.data, &mut budget, &text)?;
    }
    let for_build = |name: &str| {
        let known = Some(value(name).to_owned()).filter(|value| !value.is_empty());
        known.or_else(|| input.reader.variable(name)).ok_or_else(|| {
            Problem::new(format!(
                "a build needs {name}, which is secret and never leaves the swarm: export it here, or deploy from git"
            ))
        })
    };
    builds
        .iter_mut()
        .flat_map(|build| build.secrets.values_mut())
        .try_for_each(|data| fill_in(data, &mut budget, &for_build))
}

fn move_into_secrets(input: &Input<'_>, requested: &mut StackRequest) {
    for service in requested.services.values_mut() {
        for line in service.spec.task.container.env.extract_if(.., |line| split(line).is_some()) {
            let (variable, value) = line.split_once('=').unwrap_or_default();
            let name = names::of_part(&service.spec.name, variable);
            let templating = value.contains("{{").then(|| TEMPLATING_GOLANG.to_owned());
            let labels = input.labels(&Node::default());
            requested.secrets.insert(name.clone(), BlobRequest { labels, data: SecretBytes(value.into()), templating });
            let target = format!("{SECRET_FOLDER}{variable}");
            service
                .secrets
                .push((name, FileTarget { name: target, uid: "0".to_owned(), gid: "0".to_owned(), mode: 0o400 }));
        }
    }
}

fn fill_in(data: &mut SecretBytes, budget: &mut usize, value_of: &dyn Fn(&str) -> Result<String>) -> Result<()> {
    let Ok(mut rest) = std::str::from_utf8(&data.0) else { return Ok(()) };
    let too_large = || Problem::new(format!("the uses of secret variables exceed {} MiB", MAX_REVEALED_BYTES >> 20));
    let mut filled = String::new();
    while let Some((before, name, after)) = split(rest) {
        let value = value_of(name)?;
        *budget = budget.checked_sub(value.len()).ok_or_else(too_large)?;
        filled.extend([before, &value]);
        rest = after;
    }
    data.0 = (filled + rest).into_bytes();
    Ok(())
}

/// Warns of the stack's variables that hide other values, and of those that have no effect.
pub(crate) fn warn(input: &Input<'_>, source: &Source) {
    if source.variables.is_empty() {
        return;
    }
    let local = local_variables(source);
    let mut warnings = input.warnings.borrow_mut();
    for (name, variable) in &source.variables {
        let from_env_file =
            |(_, service): (&str, &Node)| service.find(&["environment", name]).is_some_and(|value| value.is_private);
        if !input.reader.was_asked(name) && !input.project.services().any(from_env_file) {
            warnings.push(Problem::new(format!(
                "the stack's variable {name} reaches no service: write `{name}: ${{{name}}}` under `environment`"
            )));
        } else if let Some(hidden) = local.get(name).filter(|local| local.value != variable.value)
            // A client that knows its folder's last deploy gets a refusal for a new value, and no word of an old one.
            && (input.bundle.edited.is_none() || !hidden.is_from_file)
        {
            warnings.push(Problem::new(format!(
                "the stack's variable {name} wins over the value in {}, until `skep env unset {name}`",
                hidden.origin
            )));
        }
    }
}

/// Returns the variables that had a value in the last deploy and that the services would lose, as in a new clone
/// without `.env`. Each has the place that it came from.
pub(crate) fn lost(input: &Input<'_>, source: &Source) -> BTreeMap<String, String> {
    let bundle = input.bundle;
    let lacks_env_file = input.project.lacks_env_file;
    let Some(earlier) = &bundle.earlier_source else {
        let given = Vec::from_iter(bundle.stack_variables.keys().chain(bundle.env_file_variables.keys()).cloned());
        let warning = Problem::new(format!(".env is missing, so `env_file` gives only {}", given.join(", ")));
        input.warnings.borrow_mut().extend(lacks_env_file.then_some(warning));
        return BTreeMap::new();
    };
    let present = local_variables(source);
    let is_read = |origin: &str| input.project.files.iter().any(|file| file.path == bundle.path_of(origin));
    // Before 0.5.0, `env_file: .env` read that file beside those of `--env-file`.
    let is_replaced = |origin: &str| origin == ".env" && !bundle.env_files.is_empty() && bundle.preview.is_none();
    let passes_files_on = input.project.private_files.iter().any(|file| is_read(file));
    let mut lost = local_variables(earlier);
    lost.retain(|name, local| {
        let is_set = present.contains_key(name) || bundle.stack_variables.contains_key(name);
        // `env_file` passes the whole file on, so a line that is removed from it is meant.
        let is_unread = (lacks_env_file && !is_read(&local.origin))
            || (passes_files_on && (bundle.lacks_env_files || is_replaced(&local.origin)));
        let is_of_missing_file = local.is_from_file && is_unread;
        !local.value.is_empty() && !is_set && (input.reader.was_asked(name) || is_of_missing_file)
    });
    lost.into_iter().map(|(name, local)| (name, local.origin)).collect()
}

/// Refuses to set a name that env files disagree on, or to unset one that the stack does not have. Returns a warning
/// for each name whose value in a file counts again.
pub fn check_change(source: Option<&Source>, variables: &Variables, change: &VariableChange) -> Result<Vec<String>> {
    let local = source.map(local_variables).unwrap_or_default();
    let mut warnings = Vec::new();
    for (name, local) in
        local.iter().filter(|(name, _)| change.set.contains_key(*name) && !variables.contains_key(*name))
    {
        if let Some(other) = &local.differs_in {
            return Err(Problem::new(format!(
                "nothing was changed, because {} and {other} have different values for {name}, and the stack's \
                 would replace both. Write {name}=${{OTHER_NAME}} into one of them, and set that",
                local.origin
            )));
        }
    }
    for name in &change.unset {
        let origin = local.get(name).map(|local| &local.origin);
        if variables.contains_key(name) {
            warnings.extend(origin.map(|origin| format!("{name} gets its value from {origin} again")));
            continue;
        }
        return Err(Problem::new(match (origin, nearest(name, variables.keys().map(String::as_str))) {
            (Some(origin), _) => {
                format!("{name} comes from {origin}: remove it there and deploy, or set it to an empty value")
            }
            (None, Some(other)) => format!("the stack has no variable {name}. Did you mean {other}?"),
            (None, None) => format!("the stack has no variable {name}; `skep env ls` lists them"),
        }));
    }
    Ok(warnings)
}
