//! Translates a loaded Compose project into a swarm stack. This crate decides what each Compose key means on several
//! hosts, or refuses the key and suggests an alternative.
//!
//! ```text
//!   client:   files --collect--> Bundle        manager:   Bundle --translate--> StackRequest
//! ```
//!
//! A `Bundle` holds the project's files, variables and options. A `StackRequest` is the stack that the deploy asks for.
//! The client translates the project while it collects the bundle, so that it can report errors at once. The manager
//! translates the bundle again, so that it need not trust the client.
//!
//! Of the swarm's state, this crate knows only the stack's earlier revisions and the names of volumes. It reads files
//! and variables only through [`skep_compose::Files`].
//!
//! Read first: `stack.rs` has the order of the steps, `bundle.rs` the input, and `keys.rs` the keys that are refused.
//! docs/reference/compose.md has the meaning of every key.
#![forbid(unsafe_code)]

mod blobs;
mod build;
mod build_hosts;
mod bundle;
mod container;
mod edits;
mod env_file;
mod history;
mod homes;
mod hooks;
mod host;
mod input;
pub mod keys;
mod lifecycle;
mod local;
mod mounts;
mod names;
mod networks;
mod passwords;
mod placeholders;
mod pod_labels;
mod pods;
mod ports;
mod previews;
mod promotion;
mod reader;
mod resources;
mod source;
mod stack;
pub mod starters;
mod steps;
mod template;
mod unpacked;
mod upload;
mod values;
mod variables;
mod volumes_from;

use std::time::Duration;

use skep_compose::{Files, Problem};
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::stack::previews::PreviewIdentity;
use skep_model::deploys::stack::variables::Variables;

pub use crate::build::{Build, Context, set_image};
pub use crate::bundle::{
    BuildInputs, Bundle, BundleFile, MAX_BUNDLE_BYTES, MAX_BUNDLE_ENTRIES, MAX_BUNDLE_JSON_BYTES, ProjectRun,
};
pub use crate::env_file::WithEnvFiles;
use crate::previews::Screened;
pub use crate::previews::{check_shell, shared_values};
pub use crate::promotion::{Promotion, SourceItem, Sources, WantedImage};
pub use crate::reader::Confinement;
use crate::reader::Reader;
pub use crate::source::{
    LocalVariable, env_files_from, hidden_files, local_variables, monitor_of, named_env_files, private_files_in_volumes,
};
pub use crate::stack::Translation;
use crate::unpacked::Unpacked;
pub use crate::upload::{ReadFirst, Upload, UploadPart};
pub use crate::variables::check_change;

/// The input of [`collect`] beside the files.
#[derive(Clone, Debug, Default)]
pub struct Request {
    pub options: skep_compose::Options,
    /// `--no-build`: see [`Bundle::no_build`].
    pub no_build: bool,
    /// The caller imports data itself, so it is left out of the bundle: see [`Bundle::data`].
    pub imports: bool,
    /// Set for files that are not the user's own, such as a checkout of git.
    pub confinement: Option<Confinement>,
    pub stack_variables: Variables,
    pub preview: Option<PreviewIdentity>,
    /// The env files in `options` are those of the stack's last deploy, and the caller does not have them.
    pub lacks_env_files: bool,
    /// The content of the env file in `options`, if it came with a request and is not among the files.
    pub env_file_content: Option<SecretBytes>,
}

/// Loads and translates a project, and records all that was read.
pub fn collect(files: &dyn Files, request: &Request) -> Result<(Bundle, Translation), Problem> {
    let options = request.options.clone();
    let mut bundle = Bundle {
        name: options.name.unwrap_or_default(),
        folder: options.working_directory,
        compose_files: options.files,
        env_files: options.env_files,
        profiles: Some(options.profiles),
        named_service: options.named_service,
        project_directory: options.project_directory.unwrap_or_default(),
        no_build: request.no_build,
        imports: request.imports,
        preview: request.preview.clone(),
        is_preview: request.preview.is_some(),
        stack_variables: request.stack_variables.clone(),
        env_file_variables: request.confinement.as_ref().map(|given| given.variables.clone()).unwrap_or_default(),
        lacks_env_files: request.lacks_env_files,
        ..Bundle::default()
    };
    let sent = request.env_file_content.as_ref().map(|content| content.0.as_slice());
    let files = match request.preview {
        None => WithEnvFiles::new(files, &request.options, sent.or(request.lacks_env_files.then_some(&[])))?,
        Some(_) => WithEnvFiles::unchanged(files),
    };
    let screened = Screened { files: &files, bundle: &bundle.clone() };
    let reader = Reader::recording(&screened, request.confinement.as_ref());
    let mut translation = stack::translate(&reader, &bundle, None)?;
    translation.builds.iter_mut().for_each(|build| build.replaced_files = files.replaced());
    translation.files.retain(|file| !files.stands_in_for(&bundle.path_of(file)));
    bundle.name = translation.requested.name.clone();
    bundle.data = translation.withheld.iter().map(|path| bundle.key_of(path)).collect();
    bundle.variables = reader.variables();
    bundle.files = reader.into_entries().into_iter().map(|(path, file)| (bundle.key_of(&path), file)).collect();
    Ok((bundle, translation))
}

/// Loads and translates a bundle. `monitor` replaces the monitor period of every service.
pub fn translate(bundle: &Bundle, monitor: Option<Duration>) -> Result<Translation, Problem> {
    let files = Unpacked::new(bundle)?;
    let mut translation = stack::translate(&Reader::new(&Screened { files: &files, bundle }), bundle, monitor)?;
    let is_built = |build: &&Build| bundle.build_inputs.get(&build.service).is_none_or(|it| it.taken_from.is_empty());
    for build in translation.builds.iter().filter(is_built) {
        let message =
            format!("the image of {} will be built; its tasks are replaced if that changes it", build.service);
        translation.warnings.push(Problem::at(&build.at, message));
    }
    Ok(translation)
}
