//! Describes the project in a local folder, and checks that the stack and the swarm which a command has guessed from it
//! are those of its last deploy (ADR 0062).

use anyhow::{anyhow, bail};
use sha2::{Digest, Sha256};
use skep_compose::{Files, Location, Options, limits, path};
use skep_model::deploys::stack::project::{ProjectFolder, StackProject};
use skep_model::deploys::stack::target::{KnownStack, NameSource, Target};

use super::last_deploys::{LastDeploy, LastDeploys};
use crate::api::{Api, lacks_route, refusal};
use crate::context::SwarmSource;
use crate::disk::Disk;
use crate::disk::repository::Repository;
use crate::known_swarms::variable;
use crate::system;

pub(super) struct Folder {
    pub(super) location: Location,
    name_source: NameSource,
    /// Its `env_files` are empty.
    pub(super) project: StackProject,
    pub(super) repository: Option<Repository>,
    pub(super) known: KnownStack,
    pub(super) last_deploys: LastDeploys,
}

impl Folder {
    /// Returns `None` if there is nothing to check: the next request will report the lack of a project or of a role,
    /// and a daemon of 0.4.0 knows no projects.
    pub(super) async fn read(api: &Api, disk: &Disk, options: &Options) -> anyhow::Result<Option<Self>> {
        let Ok(location) = skep_compose::locate(disk, options) else { return Ok(None) };
        let (route, directory) = (format!("{}/project", super::path(&location.name)), location.directory.clone());
        let (known, repository) = tokio::join!(api.get(&route), skep_os::blocking(move || Repository::of(&directory)));
        let known = match known {
            Err(error) if lacks_route(&error) || refusal(&error).is_some_and(|it| it.is_client_error()) => {
                return Ok(None);
            }
            known => known?,
        };
        let name_source = match options.name.is_some() || variable("COMPOSE_PROJECT_NAME").is_some() {
            true => NameSource::Command,
            false if location.is_named_after_folder => NameSource::Folder,
            false => NameSource::File,
        };
        let folder =
            ProjectFolder { path: location.directory.clone(), id: id_of(&location.directory).unwrap_or_default() };
        let last_deploys = LastDeploys::of(&folder);
        let project = StackProject {
            repository: repository.as_ref().map(|repository| repository.identity.clone()),
            folders: vec![folder],
            files_digest: digest_of_files(disk, &location),
            env_files: Vec::new(),
        };
        Ok(Some(Self { location, name_source, project, repository, known, last_deploys }))
    }

    fn with_target<T>(&self, ask: impl FnOnce(&Target<'_>) -> T) -> T {
        ask(&Target {
            stack: &self.location.name,
            name_source: self.name_source,
            project: &self.project,
            has_path: &|folder| has_yaml_file(&path::join(self.repository.as_ref().map_or("/", |it| &it.root), folder)),
            known: &self.known,
        })
    }

    /// Checks a command that changes the stack without reading the project, such as `skep down`.
    pub(super) fn check_change(&self, api: &Api) -> anyhow::Result<()> {
        let is_meant = api.swarm.source != SwarmSource::Current;
        let checked = self.check_swarm(api, is_meant).and_then(|()| self.with_target(|target| target.check_change()));
        checked.map_err(|reason| anyhow!("nothing was changed, because {reason}"))
    }

    /// Returns a warning, if there is one. `env_files` are the absolute paths of `--env-file`.
    pub(super) fn check_deploy(&self, api: &Api, env_files: &[String]) -> anyhow::Result<Option<String>> {
        let given = (!env_files.is_empty()).then(|| self.relative(env_files));
        let is_meant = match api.swarm.source {
            SwarmSource::Command => true,
            // A script may deploy to several swarms in turn.
            SwarmSource::Variable => self.last_deploy().is_some(),
            SwarmSource::Current => false,
        };
        let check_stack = |()| self.with_target(|target| target.check_deploy(given.as_deref()));
        match self.check_swarm(api, is_meant).and_then(check_stack) {
            Ok(warning) => Ok(warning),
            Err(reason) => bail!("nothing was deployed, because {reason}"),
        }
    }

    fn check_swarm(&self, api: &Api, is_meant: bool) -> Result<(), String> {
        let stack = &self.location.name;
        match self.last_deploys.of_stack(stack).next() {
            // A swarm that was made again under its old name is meant.
            Some(last) if !is_meant && last.swarm != self.known.swarm && last.swarm_flag != api.swarm.flag => {
                Err(format!(
                    "this folder last deployed {stack} to another swarm than the current one.\nFor the swarm of that \
                     deploy, add:   {}\nFor the current swarm, add:          {}",
                    last.swarm_flag, api.swarm.flag
                ))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn last_deploy(&self) -> Option<&LastDeploy> {
        self.last_deploys.of_stack(&self.location.name).find(|last| last.swarm == self.known.swarm)
    }

    /// Returns absolute paths of env files as the stack remembers them.
    pub(super) fn relative(&self, env_files: &[String]) -> Vec<String> {
        skep_translate::env_files_from(&self.location.directory, env_files.iter().cloned())
    }

    /// Returns the absolute paths of the env files that the stack remembers, and whether they can be read.
    pub(super) fn remembered_env_files(&self) -> (Vec<String>, bool) {
        let directory = &self.location.directory;
        let names = self.with_target(|target| target.remembered_env_files().to_vec());
        let can_read = |name: &String| {
            // A daemon must not be able to ask for other files of this machine.
            let from_root = self.project.repository.as_ref().map_or("", |repository| &repository.path);
            let is_in_project = path::inside("/root", &path::join(&path::join("/root", from_root), name)).is_some();
            let was_given = self.last_deploy().is_some_and(|last| last.env_files.contains(name));
            let file = path::join(directory, name);
            (was_given || (is_in_project && !name.starts_with('/')))
                && !file.starts_with("/dev/")
                && system::to_native(&file).is_file()
        };
        (names.iter().map(|name| path::join(directory, name)).collect(), names.iter().all(can_read))
    }
}

fn has_yaml_file(folder: &str) -> bool {
    let entries = std::fs::read_dir(system::to_native(folder)).into_iter().flatten().flatten();
    let mut names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.any(|name| !name.starts_with('.') && (name.ends_with(".yaml") || name.ends_with(".yml")))
}

/// The time tells a new folder from a removed one with the same inode.
fn id_of(directory: &str) -> Option<String> {
    let metadata = std::fs::metadata(system::to_native(directory)).ok()?;
    let created = metadata.created().ok()?.duration_since(std::time::UNIX_EPOCH).ok().filter(|time| !time.is_zero())?;
    Some(format!("{}-{}", system::inode(&metadata), created.as_nanos()))
}

fn digest_of_files(disk: &Disk, location: &Location) -> String {
    let mut hasher = Sha256::new();
    for file in location.files.iter().chain([&path::join(&location.directory, ".env")]) {
        hasher.update(disk.read(file, limits::FILE_BYTES).unwrap_or_default());
    }
    hex::encode(&hasher.finalize()[..16])
}
