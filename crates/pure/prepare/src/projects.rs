//! Reads what the swarm knows about the projects of its stacks (ADR 0062).

use std::collections::BTreeMap;

use skep_model::STACK_LABEL;
use skep_model::admin::access::Role;
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::Stack;
use skep_model::deploys::stack::keys::key_in;
use skep_model::deploys::stack::project::StackProject;
use skep_model::deploys::stack::request::StackRequest;
use skep_model::deploys::stack::target::KnownStack;
use skep_model::resource::Stored;
use skep_store::View;
use skep_translate::{local_variables, named_env_files};

/// Returns the things that a client needs to check its guess of a stack. `role` is the client's.
pub fn known_stack(view: &View, role: &Role, stack: &str) -> KnownStack {
    let is_deployed = view.get::<Stack>(stack).is_some() || view.services_of(stack).next().is_some();
    let has_data = |volume: Stored<'_, Volume>| {
        volume.status.home.node().is_some() && volume.spec.labels.get(STACK_LABEL).is_some_and(|own| own == stack)
    };
    let project = view.get::<StackProject>(stack).map(|stored| stored.spec.clone());
    let others = other_projects(view, role, stack).into_iter().filter(|_| !is_deployed);
    let id = view.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default();
    KnownStack {
        swarm: if view.is_rehearsal() { format!("{id} rehearsal") } else { id },
        is_deployed,
        is_in_use: is_deployed || !view.stack_variables(stack).is_empty() || view.all::<Volume>().any(has_data),
        env_files: match &project {
            Some(project) => Some(project.env_files.clone()),
            // A stack of 0.4.0 has no project yet.
            None => view.current_files(stack).map(|revision| named_env_files(&revision.source)),
        },
        project,
        other_projects: others.map(|(name, project)| (name.to_owned(), project.clone())).collect(),
    }
}

/// Returns the projects of the other stacks that exist, and that the role may change.
fn other_projects<'a>(view: &'a View, role: &Role, stack: &str) -> BTreeMap<&'a str, &'a StackProject> {
    let is_other = |name: &str| name != stack && role.may_change(name) && view.get::<Stack>(name).is_some();
    view.all::<StackProject>().filter(|project| is_other(project.name)).map(|it| (it.name, it.spec)).collect()
}

/// Returns a warning for each stack of the same project whose keys a new stack would get.
pub fn shared_keys(view: &View, role: &Role, requested: &StackRequest) -> Vec<String> {
    let Some(project) = requested.project.as_ref().filter(|_| view.get::<Stack>(&requested.name).is_none()) else {
        return Vec::new();
    };
    let mut own = local_variables(&requested.source);
    own.retain(|name, local| !requested.source.variables.contains_key(name) && key_in(name, &local.value).is_some());
    let mut twins = other_projects(view, role, &requested.name);
    twins.retain(|_, other| project.is(other, &|_| true));
    let warning = |twin: &str| {
        let source = &view.current_files(twin)?.source;
        let theirs = local_variables(source);
        let value_of =
            |name: &str| source.variables.get(name).map(|it| &it.value).or(theirs.get(name).map(|it| &it.value));
        let shared = own.iter().filter(|(name, local)| value_of(name) == Some(&local.value));
        let names = Vec::from_iter(shared.map(|(name, local)| format!("{name} (from {})", local.origin))).join(", ");
        (!names.is_empty())
            .then(|| format!("{} gets the same keys as {twin}: {names}. --env-file gives it its own", requested.name))
    };
    twins.into_keys().filter_map(warning).collect()
}
