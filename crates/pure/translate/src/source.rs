//! Builds and reads a [`Source`], the saved input of one deploy of a stack. With the source, the stack can be edited
//! and deployed again without the client's folder.
//!
//! The deploy's options, variables and env files are kept in the source's field `private`. Secrets, configs and mounted
//! files are already saved with the deployed version of the stack (its revision), so the source only refers to them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use skep_compose::{Files, MemoryFiles, Node, Problem, Project, Role, limits, load_variables, path};
use skep_model::containers::secret::SecretBytes;
use skep_model::containers::shipped::{Archive, Entry, FileTree};
use skep_model::data::seed::SINGLE_FILE;
use skep_model::data::volume::mounts;
use skep_model::deploys::stack::commit::SourceCommit;
use skep_model::deploys::stack::forge::COMMIT_VARIABLE;
use skep_model::deploys::stack::request::ArchiveRequest;
use skep_model::deploys::stack::tree::{Tree, TreeRequest};
use skep_model::deploys::stack::{Origin, Revision, Source};
use skep_model::services::service::Service;
use skep_model::services::task::ContainerSpec;
use skep_model::{ConfigId, SecretId, ServiceId};

use crate::bundle::{Bundle, BundleFile};
use crate::history::History;
use crate::reader::Reader;
use crate::values::scalar;

/// [`Source::private`], as JSON. It is stored, so a field is never renamed.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Private {
    /// Without the Compose files and the files in `kept`.
    bundle: Bundle,
    kept: Vec<Kept>,
    /// [`recipe`] of each service that has a built image.
    recipes: BTreeMap<String, String>,
    trees: Vec<Tree>,
    /// The env files and secrets that only services of inactive profiles have.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unused_private_files: Vec<String>,
    /// `--monitor`.
    #[serde(skip_serializing_if = "Option::is_none")]
    monitor: Option<Duration>,
}

/// A file or folder that the translation read.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Kept {
    /// Absolute path.
    pub(crate) path: String,
    pub(crate) place: Place,
    /// Name of the secret or config, or of the service that has the mount.
    pub(crate) name: String,
    /// Path of the mount in the container.
    pub(crate) target: String,
    pub(crate) mode: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Place {
    /// In the private bundle.
    Source,
    Secret,
    Config,
    Mount,
    /// A mounted path that did not exist.
    Nowhere,
}

impl Kept {
    pub(crate) fn new(path: &str, place: Place) -> Self {
        Self { path: path.to_owned(), place, name: String::new(), target: String::new(), mode: 0o644 }
    }
}

pub(crate) fn encode(
    project: &Project,
    reader: &Reader<'_>,
    given: &Bundle,
    mut kept: Vec<Kept>,
    trees: &[TreeRequest],
    monitor: Option<Duration>,
) -> Result<Source, Problem> {
    let mut bundle = Bundle {
        name: project.name.clone(),
        folder: given.folder.clone(),
        variables: reader.variables(),
        env_file_variables: given.env_file_variables.clone(),
        compose_files: given.compose_files.clone(),
        env_files: given.env_files.clone(),
        project_directory: given.project_directory.clone(),
        no_build: given.no_build,
        images: given.images.clone(),
        ..Bundle::default()
    };
    kept.sort_by(|a, b| b.path.cmp(&a.path));
    kept.dedup_by(|a, b| a.path == b.path && a.place == b.place);
    let env_files = project.files.iter().filter(|file| file.role == Role::Variables).map(|file| &file.path);
    for path in env_files.chain(kept.iter().filter(|file| file.place == Place::Source).map(|file| &file.path)) {
        let bytes = reader.read(path, limits::FILE_BYTES);
        let bytes = bytes.map_err(|error| Problem::new(format!("cannot read {path} again: {error}")))?;
        bundle.files.insert(bundle.key_of(path), BundleFile::of_bytes(&bytes));
    }
    let compose_files = project.files.iter().filter(|file| file.role == Role::Compose);
    let files = compose_files.map(|file| (bundle.key_of(&file.path), file.text.clone())).collect();
    let built = project.services().filter(|(key, _)| given.images.contains_key(*key));
    let recipes = built.filter_map(|(key, service)| Some((key.to_owned(), recipe(service.get("build")?)))).collect();
    let trees = trees.iter().map(|requested| requested.tree.clone()).collect();
    let is_used = |path: &str| {
        bundle.files.contains_key(&bundle.key_of(path))
            || kept.iter().any(|file| file.place == Place::Secret && file.path == path)
    };
    let unused_private_files = project.private_files.iter().filter(|path| !is_used(path)).cloned().collect();
    let private = Private { bundle, kept, recipes, trees, unused_private_files, monitor };
    let private = serde_json::to_vec(&private).map_err(|error| Problem::new(error.to_string()))?;
    Ok(Source {
        files,
        profiles: project.profiles.clone(),
        private: SecretBytes(private),
        variables: given.stack_variables.clone(),
        waiting: BTreeMap::new(),
        commit: given.commit.clone().map(SourceCommit::checked).transpose().map_err(|error| Problem::new(error.0))?,
        builds: given.build_records(),
    })
}

/// Returns a digest of a `build` section. An edit that changes it cannot keep the image.
pub(crate) fn recipe(section: &Node) -> String {
    fn describe(node: &Node) -> serde_json::Value {
        let entries = BTreeMap::from_iter(node.entries().map(|(key, entry)| (key, describe(entry))));
        serde_json::json!([scalar(node), Vec::from_iter(node.items().iter().map(describe)), entries])
    }
    BASE64_STANDARD.encode(Sha256::digest(describe(section).to_string()))
}

/// A revision that `docker stack deploy` left has no source, which counts as an empty one.
fn decode(source: &Source) -> Result<Private, Problem> {
    if source.private.0.is_empty() {
        return Ok(Private::default());
    }
    // The parser's own message could quote a password.
    let damaged =
        |_| Problem::new("the revision's files are of a newer release of skep: deploy from the project's folder");
    serde_json::from_slice(&source.private.0).map_err(damaged)
}

/// Returns the paths of a revision's files that are not shown: env files, secrets, configs and mounted files.
pub fn hidden_files(source: &Source) -> Vec<String> {
    let Private { bundle, kept, .. } = decode(source).unwrap_or_default();
    let kept = kept.iter().filter(|file| file.place != Place::Nowhere).map(|file| bundle.key_of(&file.path));
    let mut paths: Vec<String> = kept.chain(bundle.files.keys().cloned()).collect();
    paths.sort();
    paths.dedup();
    paths
}

/// Returns the monitor period with which a revision was deployed, if it replaced that of its files.
pub fn monitor_of(source: &Source) -> Option<Duration> {
    decode(source).ok()?.monitor
}

/// A variable that came with a deploy.
#[derive(Default)]
pub struct LocalVariable {
    pub value: String,
    /// The path of its file, or other words for its place.
    pub origin: String,
    pub is_from_file: bool,
    /// Another env file with another value.
    pub(crate) differs_in: Option<String>,
}

impl LocalVariable {
    /// Whether every role can read the value on a service anyway. Otherwise it is as private as its file.
    pub fn is_public(&self, name: &str, revision: &Revision) -> bool {
        let line = format!("{name}={}", self.value);
        let mut containers = revision.content.services.values().flat_map(|entry| entry.spec.task.containers());
        containers.any(|container| container.env.contains(&line))
    }
}

/// Returns the contents of a revision's env files by their keys. Those of `--env-file` come first.
pub(crate) fn env_files(source: &Source) -> Vec<(String, Vec<u8>)> {
    let Private { bundle, kept, .. } = decode(source).unwrap_or_default();
    let is_env_file =
        |key: &str| !kept.iter().any(|file| file.place == Place::Source && file.path == bundle.path_of(key));
    let mut files = Vec::from_iter(bundle.files.iter().filter(|(key, _)| is_env_file(key)));
    let position = |key: &str| bundle.env_files.iter().position(|named| bundle.path_of(named) == bundle.path_of(key));
    // The last of them wins.
    files.sort_by_key(|(key, _)| std::cmp::Reverse(position(key)));
    files.into_iter().map(|(key, file)| (key.clone(), file.bytes().unwrap_or_default())).collect()
}

/// Returns the variables that a revision has from its client's shell, and those that came with its commit.
pub(crate) fn sent_variables(source: &Source) -> (BTreeMap<String, String>, BTreeMap<String, String>) {
    let bundle = decode(source).unwrap_or_default().bundle;
    (bundle.variables, bundle.env_file_variables)
}

/// Returns the paths of `--env-file` with which a revision was deployed, from its project's folder.
pub fn named_env_files(source: &Source) -> Vec<String> {
    let bundle = decode(source).unwrap_or_default().bundle;
    // The shortest path is that of the main Compose file, unless `-f` names it.
    let first_file = bundle.compose_files.first().or(source.files.keys().min_by_key(|key| key.matches('/').count()));
    let directory = match first_file.filter(|_| bundle.project_directory.is_empty()) {
        Some(file) => path::parent(&bundle.path_of(file)).to_owned(),
        None => bundle.path_of(&bundle.project_directory),
    };
    env_files_from(&directory, bundle.env_files.iter().map(|file| bundle.path_of(file)))
}

/// Returns an absolute path as seen from a folder.
pub(crate) fn relative(mut folder: &str, path: &str) -> String {
    let mut up = String::new();
    loop {
        match path::inside(folder, path) {
            Some(rest) => return up + rest,
            None if folder == path::parent(folder) => return path.to_owned(),
            None => (folder, up) = (path::parent(folder), up + "../"),
        }
    }
}

/// Returns absolute paths of `--env-file` as a stack remembers them: from the project's folder, and none for `.env`.
pub fn env_files_from(directory: &str, files: impl Iterator<Item = String>) -> Vec<String> {
    let relative = Vec::from_iter(files.map(|file| relative(directory, &file)));
    if relative == [".env"] { Vec::new() } else { relative }
}

/// Returns the variables of a revision's env files, and those that it took from the client's environment.
pub fn local_variables(source: &Source) -> BTreeMap<String, LocalVariable> {
    const PATH: &str = "/variables";
    let bundle = decode(source).unwrap_or_default().bundle;
    let mut all = BTreeMap::new();
    for (key, bytes) in env_files(source) {
        let files = MemoryFiles::new().with_file(PATH, bytes);
        let of_stack = source.variables.iter().map(|(name, variable)| (name, &variable.value));
        let files = bundle
            .variables
            .iter()
            .chain(of_stack)
            .fold(files, |files, (name, value)| files.with_variable(name, value));
        for (name, value) in load_variables(&files, &[PATH.to_owned()]).unwrap_or_default() {
            let first = all.entry(name).or_insert_with(|| LocalVariable {
                value: value.clone(),
                origin: key.clone(),
                is_from_file: true,
                differs_in: None,
            });
            // The files of `--env-file` are layers of one file.
            let is_layer = bundle.env_files.iter().any(|named| bundle.path_of(named) == bundle.path_of(&key));
            if first.value != value && !is_layer {
                first.differs_in = Some(key.clone());
            }
        }
    }
    for (values, origin, is_from_file) in
        [(&bundle.env_file_variables, "--env-file", true), (&bundle.variables, "the shell", false)]
    {
        for (name, value) in values {
            let local = all.entry(name.clone()).or_default();
            if local.origin.is_empty() || local.value != *value {
                (local.value, local.origin) = (value.clone(), origin.to_owned());
                local.is_from_file |= is_from_file;
            }
        }
    }
    all.retain(|name, _| !name.starts_with("COMPOSE_") && name != COMMIT_VARIABLE);
    all
}

/// Returns the writable trees of a revision. One of 0.2.0 has only their paths, among its mounted files.
fn trees_of(revision: &Revision) -> Vec<Tree> {
    let Private { kept, trees, .. } = decode(&revision.source).unwrap_or_default();
    if !trees.is_empty() {
        return trees;
    }
    let tree = |file: Kept| {
        let service = revision.content.services.get(&file.name)?;
        let mount = service.spec.task.mounts().find(|mount| mount.target == file.target)?;
        let untracked = matches!(revision.origin, Origin::Git { .. }).then(BTreeSet::new);
        // An absolute path matches no relative one, so the volume's name decides in other clones.
        let relative = file.path.clone();
        Some(Tree { volume: mount.source.clone(), path: file.path, relative, untracked, ..Tree::default() })
    };
    kept.into_iter().filter(|file| file.place == Place::Mount).filter_map(tree).collect()
}

/// Returns the paths at which these revisions have put env files and secrets into volumes, by volume.
pub fn private_files_in_volumes(revisions: &[&Revision]) -> BTreeMap<String, BTreeSet<String>> {
    let mut by_volume = BTreeMap::<String, BTreeSet<String>>::new();
    for revision in revisions {
        let Private { bundle, kept, unused_private_files, .. } = decode(&revision.source).unwrap_or_default();
        let secrets =
            kept.into_iter().filter(|file| file.place == Place::Secret || path::file_name(&file.path) == ".env");
        let env_files = bundle.files.keys().map(|key| bundle.path_of(key));
        let files = Vec::from_iter(secrets.map(|file| file.path).chain(env_files).chain(unused_private_files));
        let trees = trees_of(revision).into_iter().map(|tree| (tree.volume, tree.path));
        let services =
            revision.content.services.values().map(|entry| Service::new(ServiceId::from_bits(0), entry.spec.clone()));
        let of_hosts = services
            .flat_map(|service| mounts::of_slot(&service, 1))
            .filter_map(|mount| Some((mount.name, mount.folder?)));
        for (volume, root) in trees.chain(of_hosts) {
            let inside = files.iter().filter_map(|file| path::inside(&root, file));
            let paths = inside.map(|path| if path.is_empty() { SINGLE_FILE } else { path });
            by_volume.entry(volume).or_default().extend(paths.map(str::to_owned));
        }
    }
    by_volume
}

/// Finds the container of a Compose service by its full name. It may run in the tasks of another.
fn container_of<'a>(revision: &'a Revision, name: &str) -> Option<&'a ContainerSpec> {
    let services = &revision.content.services;
    services.get(name).map(|service| &service.spec.task.container).or_else(|| {
        let short_name = name.strip_prefix(&revision.stack)?.strip_prefix('_')?;
        services.values().find_map(|service| service.spec.task.member(short_name)).map(|member| &member.container)
    })
}

impl Bundle {
    /// Tells the translation which volumes the swarm has, and what the stack's `revisions` made of them, oldest first.
    /// `last_good` is the number of the last one that was deployed whole.
    pub fn set_history(&mut self, volumes: BTreeSet<String>, revisions: &[&Revision], last_good: u64) {
        let mut history = History::new(volumes);
        for revision in revisions {
            for tree in trees_of(revision) {
                history.add(tree, revision.number <= last_good);
            }
        }
        self.history = Some(history);
    }

    /// Adds all files, variables, options and built images of a revision that this bundle does not have itself.
    /// `secret` and `config` return the data of an object.
    pub fn complete_from(
        &mut self,
        revision: &Revision,
        secret: &dyn Fn(&SecretId) -> Option<SecretBytes>,
        config: &dyn Fn(&ConfigId) -> Option<SecretBytes>,
    ) -> Result<(), Problem> {
        let Private { bundle: base, kept, mut recipes, .. } = decode(&revision.source)?;
        recipes.retain(|service, _| !self.images.contains_key(service));
        self.recipes = recipes;
        self.earlier_builds.clone_from(&revision.source.builds);
        self.take_options(&base);
        let left_out = Vec::from_iter(self.left_out.iter().map(|key| self.path_of(key)));
        let listed = std::mem::take(&mut self.compose_files).into_iter();
        self.compose_files = listed.filter(|file| !left_out.contains(&self.path_of(file))).collect();
        self.profiles.get_or_insert_with(|| revision.source.profiles.clone());
        // A job keeps the old version of a secret that was rotated, so jobs come last.
        let mut specs = Vec::from_iter(revision.content.services.values().map(|service| &service.spec));
        specs.sort_by_key(|spec| spec.mode.is_job());
        let containers = || specs.iter().flat_map(|spec| spec.task.containers());
        // Inner paths come first, because the tree of an outer one has only empty folders in their place.
        for file in &kept {
            let key = self.key_of(&file.path);
            if self.files.contains_key(&key) {
                continue;
            }
            let lost = || Problem::new(format!("revision {} no longer has {key}: upload it again", revision.number));
            let data = match file.place {
                Place::Source | Place::Nowhere => continue,
                Place::Secret => {
                    let mut used = containers().flat_map(|container| &container.secrets);
                    used.find(|used| used.secret_name == file.name).and_then(|used| secret(&used.secret_id))
                }
                Place::Config => {
                    let mut used = containers().flat_map(|container| &container.configs);
                    used.find(|used| used.config_name == file.name).and_then(|used| config(&used.config_id))
                }
                Place::Mount => {
                    let container = container_of(revision, &file.name).ok_or_else(lost)?;
                    let mut shipped = container.shipped.iter();
                    let files = shipped.find(|files| files.target == file.target);
                    // A volume that has only data needs no seed.
                    if files.is_none() && container.mounts.iter().any(|mount| mount.target == file.target) {
                        continue;
                    }
                    match &files.ok_or_else(lost)?.archive {
                        Archive::Image(id) => {
                            _ = self.archives.insert(file.path.clone(), ArchiveRequest::Layer(id.clone()))
                        }
                        Archive::Config { id, .. } => {
                            let tree = config(id).and_then(|data| FileTree::decode(&data.0).ok()).ok_or_else(lost)?;
                            self.add_tree(&file.path, &tree, &kept);
                        }
                    }
                    continue;
                }
            };
            let content = BundleFile::of_bytes(&data.ok_or_else(lost)?.0);
            self.files.insert(key, BundleFile { mode: Some(file.mode), ..content });
        }
        let texts =
            revision.source.files.iter().map(|(key, text)| (key.clone(), BundleFile::of_bytes(text.as_bytes())));
        for (key, file) in texts.chain(base.files) {
            if !left_out.contains(&self.path_of(&key)) {
                self.files.entry(key).or_insert(file);
            }
        }
        Ok(())
    }

    fn take_options(&mut self, base: &Self) {
        for (own, old) in [
            (&mut self.name, &base.name),
            (&mut self.folder, &base.folder),
            (&mut self.project_directory, &base.project_directory),
        ] {
            if own.is_empty() {
                own.clone_from(old);
            }
        }
        for (own, old) in [(&mut self.compose_files, &base.compose_files), (&mut self.env_files, &base.env_files)] {
            if own.is_empty() {
                own.clone_from(old);
            }
        }
        for (own, old) in [
            (&mut self.variables, &base.variables),
            (&mut self.images, &base.images),
            (&mut self.env_file_variables, &base.env_file_variables),
        ] {
            let given: BTreeMap<String, String> = std::mem::replace(own, old.clone());
            own.extend(given);
        }
        self.no_build |= base.no_build;
    }

    /// Adds the entries of a mounted tree, but not the mount points that it has for paths that did not exist.
    fn add_tree(&mut self, root: &str, tree: &FileTree, kept: &[Kept]) {
        let absent: Vec<&Kept> = kept.iter().filter(|file| file.place == Place::Nowhere).collect();
        for (relative, entry) in tree.entries() {
            let path = path::join(root, relative);
            if absent.iter().any(|file| path::inside(&file.path, &path).is_some()) {
                continue;
            }
            let file = match entry {
                Entry::File { mode, data } => BundleFile { mode: Some(*mode), ..BundleFile::of_bytes(data) },
                Entry::Folder { mode } => BundleFile { mode: Some(*mode), is_folder: true, ..BundleFile::default() },
                Entry::Link { target } => BundleFile { link: target.clone(), ..BundleFile::default() },
            };
            let key = self.key_of(&path);
            self.files.entry(key).or_insert(file);
        }
    }
}
