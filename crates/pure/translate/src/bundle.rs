//! `Bundle`, the value that a client sends to a manager for a deploy. It holds the Compose project's files, variables
//! and options.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use skep_compose::{Options, path};
use skep_model::admin::access::Role;
use skep_model::deploys::stack::chores::RunRequest;
use skep_model::deploys::stack::commit::SourceCommit;
use skep_model::deploys::stack::previews::PreviewIdentity;
use skep_model::deploys::stack::project::StackProject;
use skep_model::deploys::stack::request::ArchiveRequest;
use skep_model::deploys::stack::variables::Variables;
use skep_model::deploys::stack::{BuildRecord, Source};

use crate::history::History;

/// Limit of the contents of all files in a bundle. The manager holds them in memory.
pub const MAX_BUNDLE_BYTES: usize = 96 << 20;
/// Limit of the files, folders and links in a bundle.
pub const MAX_BUNDLE_ENTRIES: usize = 50_000;
/// Limit of a bundle as JSON, which has room for Base64 and the paths.
pub const MAX_BUNDLE_JSON_BYTES: usize = 160 << 20;

/// The folder of files that come from no disk.
const DEFAULT_FOLDER: &str = "/skep-project";

/// A one-off run of a service as a project's files describe it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ProjectRun {
    pub project: Bundle,
    pub run: RunRequest,
}

/// A Compose project with its files, variables and options. Only `Files` is needed.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Bundle {
    /// Name of the stack.
    pub name: String,
    /// Absolute path of the folder in which the command ran. Relative paths begin there.
    pub folder: String,
    /// Files, folders and links by path. The folders above an entry need not be listed.
    pub files: BTreeMap<String, BundleFile>,
    /// The variables of the client's environment that the files use. Those of `.env` are in that file.
    pub variables: BTreeMap<String, String>,
    /// Paths of the Compose files, as with `-f`. Without any: `compose.yaml` and the other default names.
    pub compose_files: Vec<String>,
    /// Paths as with `--env-file`. Without any: `.env`.
    pub env_files: Vec<String>,
    /// Active profiles. When a revision is edited, null keeps its profiles.
    pub profiles: Option<Vec<String>>,
    /// See [`Options::named_service`].
    #[serde(skip)]
    pub named_service: Option<String>,
    /// Path as with `--project-directory`, or empty.
    pub project_directory: String,
    /// Nothing is built: a service with `build` runs its `image`, or else the image of its last build.
    pub no_build: bool,
    /// Ids of built images, as `sha256:…`, by the service's name in the Compose file. Commas separate those of
    /// several architectures.
    pub images: BTreeMap<String, String>,
    /// Paths of Compose files that an edit does not take from its revision.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
    /// Paths of data that is not in `Files`. The client imports it if the plan says so.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub data: Vec<String>,
    /// SHA-256 of a JSON object with more `Files`, in the store of `/skep/contents` that has the stack's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stored_files: String,
    /// Variables that count as lines of `.env`, and win over its own: those of `--env-file` in a deploy from git.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env_file_variables: BTreeMap<String, String>,
    /// The deploy is refused unless the name is that of a preview.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_preview: bool,
    /// The files of `EnvFiles` are those of the last deploy, which the client does not have. They are sent empty.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_env_files: bool,
    /// The client's folder and repository. Without it, the stack keeps the project that it knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<StackProject>,
    /// The commit that the files are from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<SourceCommit>,
    /// Names of the variables, and full names of the secrets, that have changed since the last deploy from this
    /// folder. Null if the client does not know.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub edited: Option<BTreeSet<String>>,
    /// By the service's name in the Compose file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub build_inputs: BTreeMap<String, BuildInputs>,
    /// The role of the caller who has sent `build_inputs`.
    #[serde(skip)]
    pub role: Option<Role>,
    /// The builds of the revision that is edited.
    #[serde(skip)]
    pub(crate) earlier_builds: BTreeMap<String, BuildRecord>,
    /// The variables that the stack has in the swarm.
    #[serde(skip)]
    pub stack_variables: Variables,
    #[serde(skip)]
    pub preview: Option<PreviewIdentity>,
    /// The source of the stack's present revision.
    #[serde(skip)]
    pub earlier_source: Option<Source>,
    /// Set on a client that imports data.
    #[serde(skip)]
    pub(crate) imports: bool,
    /// The stack's writable trees that the swarm has. `None` where the swarm is not known.
    #[serde(skip)]
    pub(crate) history: Option<History>,
    /// Digests of the `build` sections of the images that come from an earlier revision, by the service's name.
    #[serde(skip)]
    pub(crate) recipes: BTreeMap<String, String>,
    /// Mounted files that come from an earlier revision, by absolute path.
    #[serde(skip)]
    pub(crate) archives: BTreeMap<String, ArchiveRequest>,
}

/// A file, folder or symbolic link. An entry without any field is an empty file.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BundleFile {
    /// Content of a file as text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub text: String,
    /// Content of a file in Base64, instead of `Text`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub base64: String,
    /// In `StoredFiles`: the SHA-256 of the content, which is in the same store.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digest: String,
    /// Target of a symbolic link.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub link: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_folder: bool,
    /// Permission bits. The default is 0644 for a file and 0755 for a folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
    /// The user to whom it was given, unless that is the sender.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
    /// Whether git tracks the file. Null outside a repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_tracked: Option<bool>,
    /// Whether git ignores the file.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_ignored: bool,
}

/// Files and variables may hold passwords, so only their names are printed.
impl std::fmt::Debug for Bundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Bundle({:?}, files {:?}, variables {:?})", self.name, self.files.keys(), self.variables.keys())
    }
}

/// The inputs of a service's build, as its client has found them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BuildInputs {
    pub digest: String,
    /// The stack whose image the service gets in place of a build; else empty.
    pub taken_from: String,
}

impl Bundle {
    /// Returns a bundle with one file, `compose.yaml`.
    pub fn of_text(name: &str, compose: &str) -> Self {
        let files = BTreeMap::from([("compose.yaml".to_owned(), BundleFile::of_bytes(compose.as_bytes()))]);
        Self { name: name.to_owned(), files, ..Self::default() }
    }

    /// Lets the services keep the images of an earlier revision, even if their builds would now have other arguments.
    pub fn keep_images(&mut self) {
        self.recipes.clear();
    }

    pub(crate) fn folder(&self) -> String {
        if self.folder.is_empty() { DEFAULT_FOLDER.to_owned() } else { path::join("/", &self.folder) }
    }

    pub(crate) fn options(&self) -> Options {
        let given = |text: &String| (!text.is_empty()).then(|| text.clone());
        let mut overrides = crate::placeholders::overrides(&self.stack_variables);
        if let Some(preview) = &self.preview {
            overrides.insert("SKEP_PREVIEW".to_owned(), preview.name.clone());
            overrides.insert("SKEP_PREVIEW_HOST".to_owned(), preview.host.clone());
        }
        Options {
            working_directory: self.folder(),
            files: self.compose_files.clone(),
            name: given(&self.name),
            profiles: self.profiles.clone().unwrap_or_default(),
            named_service: self.named_service.clone(),
            env_files: self.env_files.clone(),
            project_directory: given(&self.project_directory),
            overrides,
            replaces_env_files: self.preview.is_some(),
            env_lines: self.env_file_variables.clone(),
        }
    }

    /// Returns the absolute path of a key of `files`.
    pub fn path_of(&self, key: &str) -> String {
        if key == STANDARD_INPUT { key.to_owned() } else { path::join(&self.folder(), key) }
    }

    /// Returns the key in `files` of an absolute path.
    pub(crate) fn key_of(&self, path: &str) -> String {
        match path::inside(&self.folder(), path) {
            Some("") => ".".to_owned(),
            Some(STANDARD_INPUT) | None => path.to_owned(),
            Some(relative) => relative.to_owned(),
        }
    }
}

/// The path that `-f -` reads.
pub(crate) const STANDARD_INPUT: &str = "-";

impl BundleFile {
    /// Returns a file with this content. Control characters would take six bytes each in JSON, so they need Base64.
    pub fn of_bytes(bytes: &[u8]) -> Self {
        let is_plain = |text: &&str| !text.bytes().any(|byte| byte < b' ' && !byte.is_ascii_whitespace());
        match std::str::from_utf8(bytes).ok().filter(is_plain) {
            Some(text) => Self { text: text.to_owned(), ..Self::default() },
            None => Self { base64: BASE64_STANDARD.encode(bytes), ..Self::default() },
        }
    }

    pub fn bytes(&self) -> Result<Vec<u8>, String> {
        match (self.text.is_empty(), self.base64.is_empty()) {
            (_, true) => Ok(self.text.clone().into_bytes()),
            (true, false) => BASE64_STANDARD.decode(&self.base64).map_err(|_| "its content is not Base64".to_owned()),
            (false, false) => Err("it has both Text and Base64".to_owned()),
        }
    }

    /// Returns the length of the content without decoding it.
    pub fn size(&self) -> usize {
        self.text.len() + self.base64.trim_end_matches('=').len() * 3 / 4
    }
}
