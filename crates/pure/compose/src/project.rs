//! `Project`, the result of loading Compose files: the tree of values, and the files that were read.

use crate::problem::{Position, Problem};
use crate::tree::Node;

/// A loaded project.
#[derive(Clone, Debug)]
pub struct Project {
    pub name: String,
    /// Absolute path of the project's folder.
    pub directory: String,
    /// The normalised tree. It has the keys and types that `docker compose config --format json` prints: long forms,
    /// absolute paths, sizes as texts of bytes, no `false`, 0 or empty value where that is the default, and only the
    /// services of active profiles with the networks, volumes, secrets, configs and models that they use.
    ///
    /// It differs from that output where the output is odd or loses something:
    /// - `$` is not doubled, and an absent `command`, `entrypoint`, `ipam`, `resources` or `placement` is left out.
    /// - A secret or config with `environment` has the variable's value as its `content`, if it is set.
    /// - Keys in `blkio_config` are in lower case, a limit of 0 in `ulimits` is kept.
    /// - `pull_refresh_after` and the top-level `models` are kept.
    /// - `scale` is not copied to `deploy.replicas`. If both are there, they are equal.
    /// - An item of `build.ssh` is `ID` or `ID=PATH`.
    pub root: Node,
    /// Active profiles, from the flags or from `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// Names of the services that no active profile enables.
    pub disabled_services: Vec<String>,
    /// Files that were read, in that order, each once.
    pub files: Vec<SourceFile>,
    /// A service needs `.env`, and [`crate::Options::overrides`] stand in for it.
    pub lacks_env_file: bool,
    /// Absolute paths of the services' env files and of the secrets, in all profiles.
    pub private_files: Vec<String>,
    /// Absolute paths of other files that [`crate::Options::replaces_env_files`] has left unread.
    pub unread_files: Vec<String>,
    /// The variables that the Compose files name without a default, and that are not set, each with its place.
    pub unset_variables: Vec<(String, Position)>,
    pub warnings: Vec<Problem>,
}

/// A file that the load read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFile {
    /// Absolute path.
    pub path: String,
    /// Path as in [`Position::file`].
    pub name: String,
    pub role: Role,
    /// Decoded text of a Compose file, with `\n` between lines. Empty for the other roles.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A Compose file: given, found, included or extended.
    Compose,
    /// `.env`, `--env-file`, `env_file` or `label_file`. Its content is private.
    Variables,
}

impl Project {
    /// Returns the services in the order of their names.
    pub fn services(&self) -> impl Iterator<Item = (&str, &Node)> {
        self.root.map("services")
    }

    /// Returns a problem with the line at `at` as its excerpt. Use [`Node::shown`] for a value in the message.
    pub fn problem(&self, at: &Position, message: impl Into<String>) -> Problem {
        with_excerpt(Problem::at(at, message), &self.files)
    }

    /// Returns what `docker compose config --format json` prints, with the values of variables in it.
    pub fn to_json(&self) -> String {
        crate::output::json(&self.root)
    }

    /// Returns the project as one Compose file, with the values of variables in it.
    pub fn to_yaml(&self) -> String {
        crate::output::yaml(&self.root)
    }
}

pub(crate) fn with_excerpt(mut problem: Problem, files: &[SourceFile]) -> Problem {
    problem.excerpt = problem.at.as_ref().and_then(|at| {
        let file = files.iter().find(|file| file.role == Role::Compose && *file.name == *at.file)?;
        file.text.split('\n').nth((at.line as usize).checked_sub(1)?).map(str::to_owned)
    });
    problem
}
