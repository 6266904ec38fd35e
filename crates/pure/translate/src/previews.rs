//! Gives a preview, which is a temporary copy of a stack, its own variables, secrets, volumes and networks (ADR 0052).
//!
//! The crate `access` later changes the labels and ports of the preview's services, and checks that the services use
//! nothing of another stack.

use std::collections::{BTreeMap, BTreeSet};

use skep_compose::{Entry, FileError, Files, Node, Problem, ProblemKind, Project, Tracking, path};
use skep_model::deploys::stack::Source;
use skep_model::deploys::stack::previews::PreviewIdentity;
use skep_model::deploys::stack::request::StackRequest;
use skep_model::services::extras::volumes::SLOT_SUFFIX;
use skep_model::services::storage::data_folder;
use skep_model::services::task::{Mount, MountKind};

use crate::bundle::Bundle;
use crate::names;
use crate::reader::Reader;
use crate::source::local_variables;
use crate::values::{scalar, string};

/// With `false`, previews do not have the service.
const SWITCH: &str = "x-skep-preview";
/// Variables of every shell, which say nothing about production.
const OF_ANY_SHELL: [&str; 6] = ["HOME", "PWD", "USER", "UID", "GID", "TZ"];

/// A project's files, in which a preview sees only the settings of Compose itself in each `.env`.
pub(crate) struct Screened<'a> {
    pub(crate) files: &'a dyn Files,
    pub(crate) bundle: &'a Bundle,
}

impl Files for Screened<'_> {
    fn read(&self, file: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        let bytes = self.files.read(file, limit)?;
        if !self.is_hidden(file) {
            return Ok(bytes);
        }
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        Ok(lines.filter(|line| line.starts_with(b"COMPOSE_")).flatten().copied().collect())
    }

    fn entry(&self, file: &str) -> Result<Entry, FileError> {
        // A link would be read under the name of its target.
        if self.is_hidden(file) {
            return skep_compose::follow_links(self.files, file).map(|(_, entry)| entry);
        }
        self.files.entry(file)
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, FileError> {
        self.files.list(folder)
    }

    fn variable(&self, name: &str) -> Option<String> {
        // On a client, a build may need the value of a secret variable.
        let has_own = self.bundle.stack_variables.get(name).is_some_and(|own| !own.value.is_empty());
        let is_replaced = has_own || name == "COMPOSE_ENV_FILES";
        self.files.variable(name).filter(|_| self.bundle.preview.is_none() || !is_replaced)
    }

    fn owner(&self, file: &str) -> (u32, u32) {
        self.files.owner(file)
    }

    fn tracking(&self, project: &str, file: &str) -> Option<Tracking> {
        self.files.tracking(project, file)
    }
}

impl Screened<'_> {
    fn is_hidden(&self, file: &str) -> bool {
        let is_named = || self.bundle.env_files.iter().any(|named| self.bundle.path_of(named) == file);
        self.bundle.preview.is_some() && path::file_name(file) == ".env" && !is_named()
    }
}

/// Refuses the variables of a shell that was set up for production. Those in the names of images are harmless.
/// `may_compare` is false for a caller who must not learn whether a value is production's.
pub fn check_shell(
    of_shell: &BTreeMap<String, String>,
    requested: &StackRequest,
    production: &Source,
    may_compare: bool,
) -> Result<(), Problem> {
    let local = local_variables(production);
    let is_of_production = |&(name, value): &(&String, &String)| {
        let stored = production.variables.get(name);
        let is_same = stored.is_some_and(|other| other.value == *value)
            || local.get(name).is_some_and(|other| other.value == *value);
        let mut images = requested.services.values().flat_map(|service| service.spec.task.named_images());
        let is_harmless = OF_ANY_SHELL.contains(&name.as_str()) || images.any(|image| image.contains(value));
        stored.is_some_and(|other| other.is_secret) || (may_compare && is_same && !is_harmless)
    };
    let used = of_shell.iter().filter(|(name, _)| !requested.source.variables.contains_key(*name));
    let names = Vec::from_iter(used.filter(is_of_production).map(|(name, _)| name.as_str()));
    if names.is_empty() {
        return Ok(());
    }
    Err(Problem::new(format!(
        "the preview may get production's {} from this shell: unset it, or give the preview a value with `skep env set`",
        names.join(", ")
    )))
}

/// Returns a warning if `--env-file` gives a preview values of production.
pub fn shared_values(preview: &Source, production: &Source) -> Option<String> {
    let (mut own, theirs) = (local_variables(preview), local_variables(production));
    own.retain(|name, own| {
        own.is_from_file
            && !preview.variables.contains_key(name)
            && theirs.get(name).is_some_and(|other| other.value == own.value)
    });
    let names = Vec::from_iter(own.into_keys()).join(", ");
    (!names.is_empty()).then(|| format!("--env-file gives the preview production's values of {names}"))
}

/// Says where a preview's variables come from, if one is missing.
pub(crate) fn advise(mut problem: Problem, bundle: &Bundle) -> Problem {
    let is_missing = problem.kind == ProblemKind::UnsetVariable;
    if let Some(preview) = bundle.preview.as_ref().filter(|_| is_missing) {
        problem.message = format!(
            "{}. A preview reads no .env: use `skep env set --preview {}`, or `--preview all` for new ones",
            problem.message.trim_end_matches('.'),
            preview.name
        );
    }
    problem
}

pub(crate) fn separate(project: &mut Project, reader: &Reader<'_>, bundle: &Bundle, preview: &PreviewIdentity) {
    project.warnings = project.warnings.drain(..).map(|warning| advise(warning, bundle)).collect();
    let (root, stack) = (&mut project.root, project.name.as_str());
    leave_out_services(root);
    let mut notes = own_resources(root, stack);
    notes.extend(own_folders(root, stack, &project.directory));
    let variables = bundle.options().overrides;
    for (key, secret) in root.map_mut("secrets") {
        let default = key.to_ascii_uppercase().replace(['-', '.'], "_");
        let variable = secret.text("environment").map_or(default, str::to_owned);
        secret.retain(&mut |key, _| key == "content");
        secret.insert("name", secret.derive_text(&format!("{stack}_{key}")));
        if secret.get("content").is_none() {
            if variables.contains_key(&variable) {
                // This marks it as used.
                reader.variable(&variable);
            }
            let value = variables.get(&variable).cloned().unwrap_or_else(|| {
                notes.push(format!(
                    "the preview's secret {key} has a random value, until its variable {variable} is set"
                ));
                preview.generated_secret(key)
            });
            let mut content = secret.derive_text(&value);
            content.is_private = true;
            secret.insert("content", content);
        }
    }
    project.unread_files.extend(project.private_files.iter().cloned());
    // A mounted folder may have them, too. Those of --env-file were read on purpose.
    project.unread_files.retain(|path| project.files.iter().all(|read| read.path != *path));
    project.unread_files.iter().for_each(|path| reader.hide(path));
    project.warnings.extend(notes.into_iter().map(Problem::new));
}

fn leave_out_services(root: &mut Node) {
    let off =
        root.map("services").filter(|(_, service)| service.get(SWITCH).is_some_and(|value| scalar(value) == "false"));
    let off = BTreeSet::from_iter(off.map(|(key, _)| key.to_owned()));
    let Some(services) = root.get_mut("services") else { return };
    services.retain(&mut |key, service| {
        if let Some(needed) = service.get_mut("depends_on") {
            needed.retain(&mut |other, _| !off.contains(other));
        }
        !off.contains(key)
    });
}

/// Names every volume, network and config after the stack, and drops the keys that could lead elsewhere.
fn own_resources(root: &mut Node, stack: &str) -> Vec<String> {
    let mut notes = Vec::new();
    for (section, noun) in [("volumes", "volume"), ("networks", "network")] {
        for (key, resource) in root.map_mut(section) {
            if resource.flag("external") {
                notes.push(format!("the preview has a {noun} of its own in place of the external {key}"));
            }
            let suffix = if string(resource, "name").contains(".Task.Slot") { SLOT_SUFFIX } else { "" };
            resource.retain(&mut |key, options| {
                options.retain(&mut |option, _| option == "encrypted" || option.ends_with(".mtu"));
                key == "internal" || (key == "driver_opts" && section == "networks")
            });
            resource.insert("name", resource.derive_text(&format!("{stack}_{key}{suffix}")));
        }
    }
    for (key, config) in root.map_mut("configs").filter(|(_, config)| !config.flag("external")) {
        config.remove("labels");
        config.insert("name", config.derive_text(&format!("{stack}_{key}")));
    }
    for (_, attachment) in root.map_mut("services").flat_map(|(_, service)| service.map_mut("networks")) {
        attachment.retain(&mut |key, _| key == "aliases");
    }
    notes
}

/// Puts a volume in the place of each folder of the host to which a service writes.
fn own_folders(root: &mut Node, stack: &str, project_folder: &str) -> Vec<String> {
    let folder = |item: &Node| {
        let source = item.get("source").filter(|source| item.text("type") == Some("bind") && !source.was_relative)?;
        let is_in_project = source.is_private && path::inside(project_folder, &scalar(source)).is_some();
        data_folder(&Mount { kind: MountKind::Bind, source: scalar(source), ..Mount::default() })
            .filter(|_| !is_in_project)
    };
    let items = root.map("services").flat_map(|(_, service)| service.list("volumes"));
    let written = items.filter(|item| !item.flag("read_only")).filter_map(folder);
    let names = BTreeMap::from_iter(written.map(|path| (path.clone(), names::blob(stack, &format!("folder{path}")))));
    let mut volumes = root.remove("volumes").unwrap_or_else(|| root.empty_map());
    let mut notes = Vec::new();
    for (key, service) in root.map_mut("services") {
        for item in service.list_mut("volumes") {
            let Some(name) = folder(item).and_then(|path| names.get(&path)) else { continue };
            let mut volume = item.empty_map();
            volume.insert("name", item.derive_text(name));
            volumes.insert(name, volume);
            item.remove("bind");
            item.insert("type", item.derive_text("volume"));
            item.insert("source", item.derive_text(name));
            notes.push(format!("in the preview, {key} has a volume in place of a folder of the host"));
        }
    }
    root.insert("volumes", volumes);
    notes.dedup();
    notes
}
