//! Reads the Compose project in a fetched commit, as a client would read it in a clone.

use std::collections::BTreeSet;

use skep_compose::{Files, MemoryFiles, Options, Problem, load_variables, path};
use skep_model::deploys::stack::commit::beginning_of;
use skep_model::deploys::stack::git::GitDeployRequest;
use skep_model::deploys::stack::project::{ProjectRepository, RECENT_COMMITS, StackProject, address_of};
use skep_store::View;
use skep_translate::{Bundle, Confinement, Request, Translation};

use crate::commit::{Commit, ROOT};

/// The name that errors give to the variables of a request.
const ENV_FILE: &str = "/--env-file";

/// Describes a repository as a clone of it would.
pub(crate) fn project_of(commit: &Commit, requested: &GitDeployRequest) -> StackProject {
    let folder = commit.project(&requested.address.path).map(|(folder, _)| folder).unwrap_or_default();
    let recent = [beginning_of(&commit.hash)].into_iter().chain(commit.source.ancestors.iter().cloned());
    let repository = ProjectRepository {
        first_commits: BTreeSet::new(),
        recent_commits: recent.take(RECENT_COMMITS).collect(),
        addresses: [address_of(&requested.address.url)].into(),
        path: path::inside(ROOT, &folder).unwrap_or_default().to_owned(),
    };
    StackProject { repository: Some(repository), ..StackProject::default() }
}

/// Loads the project at the request's path. It gets no variable of the daemon, and no file outside the commit. Blocks.
///
/// `env_files` stand for `.env`. If the request's variables have no file's name, they are laid over `.env`.
pub(crate) fn collect(
    view: &View,
    commit: &Commit,
    stack: String,
    requested: &GitDeployRequest,
    env_files: &[String],
) -> Result<(Bundle, Translation), Problem> {
    let (working_directory, files) = commit.project(&requested.address.path).map_err(Problem::new)?;
    let mut confinement =
        Confinement { root: ROOT.to_owned(), commit: Some(commit.hash.clone()), ..Confinement::default() };
    let mut request = Request {
        stack_variables: view.stack_variables(&stack),
        preview: view.as_preview(&stack).map(|preview| preview.identity()),
        options: Options {
            working_directory,
            files,
            name: Some(stack),
            profiles: requested.profiles.clone(),
            ..Options::default()
        },
        ..Request::default()
    };
    let sent = Some(requested.env_file.clone()).filter(|sent| !sent.0.is_empty());
    let is_committed = |name: &String| commit.entry(&path::join(&request.options.working_directory, name)).is_ok();
    match env_files.last().filter(|_| request.preview.is_none()) {
        Some(_) if sent.is_none() && env_files.iter().all(is_committed) => {
            request.options.env_files = env_files.to_vec()
        }
        // The path may lead out of the repository.
        Some(last) => {
            request.options.env_files = vec![path::file_name(last).to_owned()];
            (request.lacks_env_files, request.env_file_content) = (sent.is_none(), sent);
        }
        None => {
            let sent = MemoryFiles::new().with_file(ENV_FILE, &requested.env_file.0);
            confinement.variables = load_variables(&sent, &[ENV_FILE.to_owned()])?;
        }
    }
    skep_translate::collect(commit, &Request { confinement: Some(confinement), ..request })
}
