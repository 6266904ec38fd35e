//! The flags of `docker compose` that decide what is loaded.

/// Options of a load. Relative paths begin at `working_directory`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Absolute path of the folder in which the command runs.
    pub working_directory: String,
    /// `-f`. Without any: `COMPOSE_FILE`, else the default names in the working directory or a folder above it.
    /// The name `-` is passed to [`crate::Files::read`] as it is, and stands for standard input.
    pub files: Vec<String>,
    /// `-p`. Without it: `COMPOSE_PROJECT_NAME`, the key `name`, or the name of the project's folder.
    pub name: Option<String>,
    /// `--profile`, of which `*` enables all. Without any: `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// The service of `run`. It is enabled whatever its profiles, with those that it depends on.
    pub named_service: Option<String>,
    /// `--env-file`. Without any: `COMPOSE_ENV_FILES`, else `.env` in the project's folder.
    pub env_files: Vec<String>,
    /// `--project-directory`. Without it: the folder of the first file.
    pub project_directory: Option<String>,
    /// Variables that win over all others. They count as lines of `.env`, which then need not exist, and replace the
    /// values that other env files have. Docker Compose has no such option.
    pub overrides: std::collections::BTreeMap<String, String>,
    /// Further lines of `.env` for `env_file`. A line that the file lacks is left out if it is the content of a secret.
    pub env_lines: std::collections::BTreeMap<String, String>,
    /// Every `env_file` gives the variables of `env_files` and `overrides`, and its own files are not read.
    pub replaces_env_files: bool,
}

impl Options {
    /// Returns the options of a command that runs in `working_directory` without flags.
    pub fn in_folder(working_directory: &str) -> Options {
        Options { working_directory: working_directory.to_owned(), ..Options::default() }
    }
}
