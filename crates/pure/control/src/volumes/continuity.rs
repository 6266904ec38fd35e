//! Keeps a service's data usable when its tasks are replaced, by tracking the container's host name and a database's
//! passwords (ADR 0058). This applies only to services of `skep deploy`.
//!
//! Some programs name their files after the host name. So a new task gets the host name of its replica's first task.
//!
//! A database stores its passwords in its data. This module remembers a digest of each password. If a deploy changes a
//! password, or the data comes from elsewhere, the next tasks get a start script that sets it in the database.

use std::sync::Arc;

use skep_model::data::volume::Volume;
use skep_model::data::volume::database::Database;
use skep_model::data::volume::history::{DataHistory, Password};
use skep_model::deploys::stack::variables::name_at;
use skep_model::resource::Stored;
use skep_model::services::service::Service;
use skep_model::services::storage::written_by;
use skep_model::services::task::{ContainerSpec, MountKind, Task};
use skep_store::{Format, View};

/// Limit of the host names in a service's record.
const MAX_HOST_NAMES: usize = 256;
/// The engine names a host after this many characters of its container's id.
const SHORT_ID: usize = 12;

fn is_of_compose(view: &View, task: &Task) -> bool {
    view.format() >= Format::FOURTH && task.spec.container.extras.as_ref().is_some_and(|it| it.resolves_own_names)
}

/// A program with the daemon's socket may find its own container by the host name.
fn keeps_host_name(view: &View, task: &Task) -> bool {
    let container = &task.spec.container;
    let has_socket = container.mounts.iter().any(|it| it.kind == MountKind::Bind && it.source.ends_with("docker.sock"));
    let has_name_of_node =
        task.spec.networks.iter().any(|network| network.target == skep_model::networking::network::HOST)
            || container.extras.as_ref().is_some_and(|extras| !extras.uts_mode.is_empty());
    is_of_compose(view, task)
        && container.hostname.is_empty()
        && !has_socket
        && !has_name_of_node
        && written_by(&task.spec).next().is_some()
}

/// Returns the name of the service in production, for a preview that begins with its data.
fn original(view: &View, task: &Task) -> Option<String> {
    let spec = &view.service(&task.service_id)?.spec;
    let preview = view.preview_with(spec).filter(|preview| preview.rules.copies_backup)?;
    Some(format!("{}_{}", preview.production, spec.short_name()))
}

pub(crate) fn host_name<'a>(view: &'a View, task: &Task) -> Option<&'a String> {
    let slot = task.slot.filter(|_| keeps_host_name(view, task))?;
    let of_service = |name: &str| view.get::<DataHistory>(name)?.spec.host_names.get(&slot);
    of_service(&task.service_name).or_else(|| of_service(&original(view, task)?))
}

/// Returns the script that gives a database the passwords of its variables, once a deploy has changed any.
pub(crate) fn start_script(view: &View, task: &Task) -> Option<String> {
    let container = &task.spec.container;
    container.mounts.first()?;
    if original(view, task).is_some() && task.job_iteration.is_none() {
        let database = Database::guessed(container)?;
        let variables = database.password_variables();
        return (!variables.is_empty()).then(|| database.start_command(variables));
    }
    let none = DataHistory::default();
    let history = view.get::<DataHistory>(&task.service_name).map_or(&none, |stored| stored.spec);
    let changed = passwords(view, task, history).filter(|(_, password)| password.has_changed);
    let variables = Vec::from_iter(changed.map(|(variable, _)| variable));
    (!variables.is_empty()).then(|| Some(Database::of(container)?.start_command(&variables))).flatten()
}

/// The passwords of a database's task, as its record has them once the task has started.
fn passwords(view: &View, task: &Task, history: &DataHistory) -> impl Iterator<Item = (&'static str, Password)> {
    let container = &task.spec.container;
    let database = Database::of(container).filter(|_| is_of_compose(view, task));
    database.into_iter().flat_map(Database::password_variables).filter_map(move |variable| {
        let password = value_of(view, container, variable)?.trim_ascii_end();
        let digest = Password::digest_of(&task.service_name, password);
        let differs_from = |service: &str, history: &DataHistory| {
            let recorded = history.passwords.get(*variable);
            recorded.is_some_and(|it| it.has_changed || it.digest != Password::digest_of(service, password))
        };
        let has_other_password = |volume: &String| {
            let has_had_it = |other: &Stored<'_, DataHistory>| other.spec.mounts.iter().any(|it| it.source == *volume);
            view.get::<Volume>(volume).is_some_and(|volume| volume.status.has_foreign_data)
                || view.all::<DataHistory>().filter(has_had_it).any(|other| differs_from(other.name, other.spec))
        };
        let mut volumes = container.mounts.iter().filter(|it| it.kind == MountKind::Volume && !it.read_only);
        // There is no record if the last spec had no such variable, or was not known as a database.
        let earlier = view.service(&task.service_id).and_then(|service| service.previous_spec.as_ref());
        let is_new = !history.passwords.contains_key(*variable)
            && earlier.is_some_and(|spec| {
                value_of(view, &spec.task.container, variable).map(<[u8]>::trim_ascii_end) != Some(password)
            });
        let has_changed =
            is_new || differs_from(&task.service_name, history) || volumes.any(|it| has_other_password(&it.source));
        // An empty password is never set. It is recorded, so that the first real one counts as a change.
        Some((*variable, Password { digest, has_changed: has_changed && !password.is_empty() }))
    })
}

/// Finds a variable's value in the spec, in a secret variable, or in the secret that `NAME_FILE` names.
fn value_of<'a>(view: &'a View, container: &'a ContainerSpec, variable: &str) -> Option<&'a [u8]> {
    let in_spec = |name: &str| container.env.iter().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    if let Some(value) = in_spec(variable) {
        return Some(value.as_bytes());
    }
    let file = in_spec(&format!("{variable}_FILE"));
    let used = container.secrets.iter().find(|used| {
        let target = if used.file.name.is_empty() { used.secret_name.as_str() } else { &used.file.name };
        name_at(target) == Some(variable)
            || file.is_some_and(|file| file == target || file.strip_prefix("/run/secrets/") == Some(target))
    })?;
    Some(&view.secret(&used.secret_id)?.data.0)
}

/// `tasks` are those of the service that have run, the newest last.
pub(super) fn remember(view: &View, service: &Service, tasks: &[&Arc<Task>], history: &mut DataHistory) {
    for task in tasks.iter().rev().filter(|task| keeps_host_name(view, task)) {
        let Some((slot, container)) = task.slot.zip(task.status.container.as_ref()) else { continue };
        let Some(own) = container.container_id.get(..SHORT_ID) else { continue };
        if history.host_names.len() < MAX_HOST_NAMES {
            history
                .host_names
                .entry(slot)
                .or_insert_with(|| host_name(view, task).map_or(own, String::as_str).to_owned());
        }
    }
    // A task whose program could not be started has changed no password.
    let has_process = |task: &&&Arc<Task>| task.status.container.as_ref().is_some_and(|container| container.pid > 0);
    if let Some(newest) = tasks.iter().rfind(has_process).filter(|newest| service.is_current(newest)) {
        let present = Vec::from_iter(passwords(view, newest, history));
        history.passwords.extend(present.into_iter().map(|(variable, password)| (variable.to_owned(), password)));
    }
}
