//! Resolves the object names that a user types in any command. A name is tried first as a service or volume of the
//! Compose project in the current folder, then as a full name, then as an id.

use std::collections::BTreeMap;
use std::sync::Once;

use anyhow::ensure;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::{Value, json};
use skep_api::service::Service;
use skep_api::task::Task;
use skep_compose::Options;
use skep_model::monitoring::alerts::ALL_ALERTS;
use skep_model::monitoring::overview::{StackRow, VolumeRow};

use crate::api::{Api, escaped, query};
use crate::disk::{self, Disk};
use crate::output::{Line, to_stderr};

/// A shorter word, such as `db`, begins one id in 256.
const MIN_ID_LETTERS: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Service,
    Volume,
}

/// The flag `-p` of a command that names a service.
#[derive(Args, Clone, Default)]
pub struct InStack {
    /// Name of the stack [default: that of the project in this folder]
    #[arg(short = 'p', long, alias = "project-name", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    #[arg(add = crate::complete::deployed_stacks())]
    pub(crate) stack: Option<String>,
}

impl InStack {
    /// Returns the full name of a service or task of the named stack. It never is one of another stack.
    fn full_name(&self, typed: &str) -> Option<String> {
        let prefix = format!("{}_", self.stack.as_ref()?);
        Some(format!("{prefix}{}", typed.strip_prefix(&prefix).unwrap_or(typed)))
    }

    /// Replaces each name of a service by the one that the daemon knows.
    pub(crate) async fn read<'a>(
        &self,
        api: &Api,
        names: impl IntoIterator<Item = &'a mut String>,
    ) -> anyhow::Result<()> {
        if self.stack.is_none() {
            return read(api, Kind::Service, names).await;
        }
        names.into_iter().for_each(|name| *name = self.full_name(name).unwrap_or_default());
        Ok(())
    }

    /// See [`read_subject`]. With `-p`, the name is that of the stack, or of one of its services or volumes.
    pub(crate) async fn read_subject(&self, api: &Api, name: &mut String) -> anyhow::Result<()> {
        match self.full_name(name) {
            None => read_subject(api, name).await?,
            Some(full) if self.stack.as_ref() != Some(name) && name != ALL_ALERTS => *name = full,
            Some(_) => *name = self.stack.clone().unwrap_or_default(),
        }
        Ok(())
    }

    /// See [`container`].
    pub(crate) async fn container(&self, api: &Api, typed: &str) -> anyhow::Result<String> {
        match self.full_name(typed) {
            Some(full) => container(api, &Folder::default(), &full).await,
            None => container(api, &Folder::read(Kind::Service), typed).await,
        }
    }

    /// Whether a list shows the service with this full name.
    pub(crate) fn includes(&self, service: &str) -> bool {
        self.full_name(service).is_none_or(|full| full == service)
    }
}

/// The project in the working directory.
#[derive(Default)]
struct Folder {
    /// Empty if there is none.
    stack: String,
    /// Full names by the keys in its files. It is empty if those need variables that only the swarm has.
    declared: BTreeMap<String, String>,
}

impl Folder {
    fn read(kind: Kind) -> Self {
        let Ok(directory) = disk::working_directory() else { return Self::default() };
        let options = Options { profiles: vec!["*".to_owned()], ..Options::in_folder(&directory) };
        let stack = match name_of_project(&options) {
            Ok(stack) => stack,
            Err(_) => {
                warn_of_broken_file(&options);
                return Self::default();
            }
        };
        let mut declared = BTreeMap::new();
        if let Ok(project) = skep_compose::load(&Disk::default(), &options) {
            let section = project.root.map(if kind == Kind::Service { "services" } else { "volumes" });
            let full = |key: &str, own: Option<&str>| own.map_or_else(|| format!("{stack}_{key}"), str::to_owned);
            declared.extend(section.map(|(key, entry)| (key.to_owned(), full(key, entry.text("name")))));
        }
        Self { stack, declared }
    }

    /// `existing` has the names of the swarm's objects. Before its deploy, a name of the files may still be a full
    /// name, but is never taken for an id.
    fn full_name(&self, typed: &str, existing: &[&str]) -> String {
        let in_stack = format!("{}_{typed}", self.stack);
        match self.declared.get(typed) {
            Some(declared) if !existing.contains(&declared.as_str()) && existing.contains(&typed) => typed.to_owned(),
            Some(declared) => declared.clone(),
            None if !self.stack.is_empty() && existing.contains(&in_stack.as_str()) => in_stack,
            None => typed.to_owned(),
        }
    }
}

/// Without the project's name, a short name such as `web` is not found, and the user must learn why.
fn warn_of_broken_file(options: &Options) {
    static WARNING: Once = Once::new();
    if let Err(problem) = skep_compose::project_name(&Disk::default(), options)
        && problem.at.is_some()
    {
        WARNING.call_once(|| to_stderr(&Line::warning(&format!("this folder's project is not used: {problem}"))));
    }
}

/// Returns the name of the project in the working directory, if there is one.
pub(crate) fn stack_of_folder() -> Option<String> {
    Some(Folder::read(Kind::Service).stack).filter(|stack| !stack.is_empty())
}

/// Reads the project's files only if no flag or variable names its stack.
pub(crate) fn name_of_project(options: &Options) -> anyhow::Result<String> {
    let given = options.name.clone().or_else(|| crate::known_swarms::variable("COMPOSE_PROJECT_NAME"));
    given.map_or_else(|| skep_compose::project_name(&Disk::default(), options), Ok).map_err(|problem| {
        anyhow::anyhow!("{problem}\nWithout the project's files, name its stack: see `skep stack ls`, and -p.")
    })
}

/// Returns the names of the swarm's objects with their ids. A worker knows none, and the command itself says so.
async fn existing(api: &Api, kind: Kind) -> Vec<(String, String)> {
    match kind {
        Kind::Service => {
            let services: Vec<Service> = api.get("/services").await.unwrap_or_default();
            services.into_iter().map(|service| (service.spec.name, service.id)).collect()
        }
        Kind::Volume => {
            let volumes: Vec<VolumeRow> = api.get("/skep/volumes").await.unwrap_or_default();
            volumes.into_iter().map(|volume| (volume.name, String::new())).collect()
        }
    }
}

/// Replaces each name by the one that the daemon knows. The daemon refuses those that name nothing.
pub(crate) async fn read<'a>(
    api: &Api,
    kind: Kind,
    names: impl IntoIterator<Item = &'a mut String>,
) -> anyhow::Result<()> {
    let names = Vec::from_iter(names);
    let folder = if names.is_empty() { Folder::default() } else { Folder::read(kind) };
    if names.iter().all(|name| folder.stack.is_empty() && name.len() >= MIN_ID_LETTERS) {
        return Ok(());
    }
    let objects = existing(api, kind).await;
    let known = Vec::from_iter(objects.iter().map(|(name, _)| name.as_str()));
    for name in names {
        let full = folder.full_name(name, &known);
        if full != *name && known.contains(&name.as_str()) {
            eprintln!("In this folder, {name} means {full}.");
        }
        *name = full;
        let is_by_chance = name.len() < MIN_ID_LETTERS
            && !known.contains(&name.as_str())
            && objects.iter().any(|(_, id)| id.starts_with(name.as_str()));
        ensure!(!is_by_chance, "service {name} not found. An id needs {MIN_ID_LETTERS} letters");
    }
    Ok(())
}

/// The same for a name that may be that of a stack, a node, a service or a volume.
async fn read_subject(api: &Api, name: &mut String) -> anyhow::Result<()> {
    // A stack and its main service often have one name, and the stack includes the service.
    if *name != Folder::read(Kind::Service).stack {
        read(api, Kind::Service, [&mut *name]).await?;
        read(api, Kind::Volume, [name]).await?;
    }
    Ok(())
}

pub(crate) async fn exists(api: &Api, kind: Kind, name: &str) -> bool {
    existing(api, kind).await.iter().any(|(own, _)| own == name)
}

pub(crate) async fn is_stack(api: &Api, name: &str) -> bool {
    let stacks: Vec<StackRow> = api.get("/skep/stacks").await.unwrap_or_default();
    stacks.iter().any(|stack| stack.name == name)
}

/// Whether a stack, service, volume or node has the name now.
pub(crate) async fn is_subject(api: &Api, name: &str) -> bool {
    is_stack(api, name).await
        || exists(api, Kind::Service, name).await
        || exists(api, Kind::Volume, name).await
        || api.get::<Value>(&format!("/nodes/{}", escaped(name))).await.is_ok()
}

pub(crate) fn container_of(task: &Task) -> Option<&str> {
    Some(task.status.container_status.as_ref()?.container_id.as_str()).filter(|id| !id.is_empty())
}

/// Returns the daemon's name of the container that `db`, `db.2`, `shop_db`, a container's name or an id means.
async fn container(api: &Api, folder: &Folder, typed: &str) -> anyhow::Result<String> {
    let (typed_service, place) = typed.split_once('.').map_or((typed, None), |(service, place)| (service, Some(place)));
    let services = existing(api, Kind::Service).await;
    let known = Vec::from_iter(services.iter().map(|(name, _)| name.as_str()));
    let service = folder.full_name(typed_service, &known);
    let is_of_folder = service != typed_service;
    if let Some(place) = place {
        return Ok(format!("{service}.{place}"));
    }
    let Some((_, id)) = services.iter().find(|(name, _)| *name == service) else {
        ensure!(!is_of_folder, "{typed} of this folder is not deployed: see `skep ps`");
        if typed.len() < MIN_ID_LETTERS {
            let found: Value = api.get(&format!("/containers/{}/json", escaped(typed))).await?;
            ensure!(
                found["Name"] == format!("/{typed}"),
                "No such container: {typed}. An id needs {MIN_ID_LETTERS} letters"
            );
        }
        return Ok(typed.to_owned());
    };
    let filters = query(&[("filters", &json!({ "service": [id], "desired-state": ["running"] }).to_string())]);
    let tasks: Vec<Task> = api.get(&format!("/tasks{filters}")).await?;
    let started = tasks.iter().filter_map(|task| Some((task, container_of(task)?)));
    match started.min_by_key(|(task, _)| (task.status.state != "running", task.slot, &task.node_id)) {
        Some((task, container)) if task.slot == 0 => Ok(container.to_owned()),
        // This name also means the slot's next task.
        Some((task, _)) => Ok(format!("{service}.{}", task.slot)),
        None => anyhow::bail!("{service} is not running: see `skep explain {typed}`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_the_folders_before_it_is_a_full_one() {
        let declared = [("data", "shop_data"), ("media", "pictures")].map(|(key, name)| (key.into(), name.into()));
        let folder = Folder { stack: "shop".into(), declared: declared.into() };
        let existing = ["data", "shop_data", "logs", "shop_cache", "cache", "blog_data"];
        let cases =
            [("data", "shop_data"), ("media", "pictures"), ("cache", "shop_cache"), ("logs", "logs"), ("x", "x")];
        for (typed, meant) in cases {
            assert_eq!(folder.full_name(typed, &existing), meant);
        }
        assert_eq!(folder.full_name("data", &["data"]), "data");
        assert_eq!(Folder::default().full_name("cache", &["_cache"]), "cache");
    }
}
