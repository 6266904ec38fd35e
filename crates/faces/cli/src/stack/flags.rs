//! The flags that `skep deploy` shares with the commands of `skep stack`.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum, ValueHint};
use skep_compose::Options;
use skep_model::time::parse_go_duration;

use crate::system::to_slashes;
use crate::{complete, disk};

const PROJECT: &str = "Project";
const DATA: &str = "Consent";
const GIT: &str = "From git";

/// The flags of `docker compose` that choose the project.
#[derive(Args)]
pub(super) struct ProjectFlags {
    /// Compose file, or - for standard input; repeat it to merge files [default: compose.yaml and its override]
    #[arg(short = 'f', long = "file", value_name = "FILE", value_hint = ValueHint::FilePath, help_heading = PROJECT)]
    files: Vec<String>,
    /// Name of the stack [default: the file's `name`, else the name of its folder]
    #[arg(short = 'p', long = "stack", alias = "project-name", value_name = "NAME", help_heading = PROJECT)]
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::deployed_stacks())]
    pub(super) name: Option<String>,
    /// Enable the services of a profile; may be repeated, and '' is none [default: those of the last deploy]
    #[arg(long = "profile", value_name = "PROFILE", add = complete::profiles(), help_heading = PROJECT)]
    pub(super) profiles: Vec<String>,
    /// File that stands for .env everywhere; may be repeated [default: that of the stack's last deploy, else .env]
    #[arg(long = "env-file", value_name = "FILE", value_hint = ValueHint::FilePath, help_heading = PROJECT)]
    pub(super) env_files: Vec<String>,
    /// Folder at which relative paths begin [default: that of the first file]
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath, help_heading = PROJECT)]
    project_directory: Option<String>,
}

impl ProjectFlags {
    pub(super) fn options(&self) -> anyhow::Result<Options> {
        Ok(Options {
            working_directory: disk::working_directory()?,
            files: self.files.iter().map(|path| to_slashes(path)).collect(),
            name: self.name.clone(),
            profiles: self.profiles.clone(),
            env_files: self.env_files.iter().map(|path| to_slashes(path)).collect(),
            project_directory: self.project_directory.as_deref().map(to_slashes),
            ..Options::default()
        })
    }
}

/// The flags that decide a revision's content. A plan with the same flags describes the deploy.
#[derive(Args)]
pub(super) struct InputFlags {
    /// Change only these services, and those that they depend on [default: all]
    #[arg(value_name = "SERVICE", value_parser = NonEmptyStringValueParser::new(), add = complete::services_of_stack())]
    pub(super) services: Vec<String>,
    /// Leave the services that the named ones depend on as they are
    #[arg(long, requires = "services")]
    pub(super) no_deps: bool,
    /// Deploy a preview with this name, such as a branch's, and leave the stack itself alone; see `skep preview`
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), add = complete::previews())]
    pub(super) preview: Option<String>,
    /// Replace the tasks even if nothing has changed
    #[arg(long)]
    pub(super) force_recreate: bool,
    /// Run this many replicas of a service, until its file changes their number
    #[arg(long, value_name = "SERVICE=NUMBER")]
    pub(super) scale: Vec<String>,
    /// Look up the tags of all images again, also of base images in builds
    #[arg(long)]
    pub(super) pull: bool,
    /// Build nothing: a service with `build` runs its `image`, or else its last build
    #[arg(long)]
    pub(super) no_build: bool,
    /// Time that new tasks must last before the deploy succeeds; 0s skips it [default: update_config.monitor, or 5s]
    #[arg(long, value_name = "DURATION", value_parser = go_duration)]
    pub(super) monitor: Option<String>,
    /// Send the logins of `docker login` for the stack's images, so that every node can pull them
    #[arg(long)]
    pub(super) with_registry_auth: bool,
    /// An earlier form of --give-up
    #[arg(long, hide = true)]
    pub(super) replace_files: Vec<String>,
    #[command(flatten)]
    pub(super) leave: LeaveFlag,
    #[command(flatten)]
    pub(super) project: ProjectFlags,
    /// Let the manager read the project from a repository; PATH is a Compose file or its folder
    #[arg(long, value_name = "URL[#BRANCH[:PATH]]", requires = "name", help_heading = GIT)]
    #[arg(conflicts_with_all = ["files", "project_directory", "no_build"])]
    pub(super) git: Option<String>,
    /// File with USER:PASSWORD or a token for HTTPS, or with a private key and the host's known_hosts lines for SSH
    #[arg(long, value_name = "FILE", requires = "git", help_heading = GIT)]
    pub(super) git_credentials_file: Option<PathBuf>,
}

#[derive(Args)]
pub(super) struct LeaveFlag {
    /// Give up what a refusal has named: a volume, a folder, a ./path, a variable or a key. No data is deleted
    #[arg(long, value_name = "NAME", add = complete::volumes(), help_heading = DATA)]
    give_up: Vec<String>,
    /// An earlier form of --give-up
    #[arg(long, hide = true)]
    leave_data: Vec<String>,
}

impl LeaveFlag {
    /// The API has one parameter for files that are replaced, and one for all else.
    pub(super) fn parameters(&self) -> impl Iterator<Item = (&'static str, String)> {
        let left = self.give_up.iter().chain(&self.leave_data).map(|name| ("leave-data", name.clone()));
        let paths = self.give_up.iter().filter(|name| name.starts_with('.'));
        left.chain(paths.map(|path| ("replace-files", path.clone())))
    }
}

#[derive(Args, Default)]
pub(super) struct FollowFlags {
    /// Deploy every new commit of the branch as the stack's operator; prints the webhook and its secret once
    #[arg(long, requires = "git", conflicts_with_all = ["services", "preview"], help_heading = GIT)]
    pub(super) watch: bool,
    /// Time between two looks at the branch [default: 1m]
    #[arg(long, value_name = "DURATION", requires = "watch", value_parser = crate::time::seconds, help_heading = GIT)]
    pub(super) interval: Option<u64>,
    /// Deploy a new commit only after its CI has passed at GitHub, GitLab, Gitea or Forgejo
    #[arg(long, requires = "watch", help_heading = GIT)]
    pub(super) wait_for_ci: bool,
    /// Stop following the branch; without --git nothing is deployed
    #[arg(long, conflicts_with_all = ["watch", "preview"], help_heading = GIT)]
    pub(super) unwatch: bool,
}

/// The flags of commands that make a revision and wait for it.
#[derive(Args, Clone, Copy)]
pub struct WaitFlags {
    /// Return when the swarm has accepted the revision; the exit code does not tell how it ends
    #[arg(short, long, help_heading = "Output")]
    pub(crate) detach: bool,
    /// Print only warnings and failures
    #[arg(short, long, help_heading = "Output")]
    pub(crate) quiet: bool,
    /// Form of the progress
    #[arg(long, value_name = "FORM", default_value = "auto", conflicts_with = "quiet", help_heading = "Output")]
    pub(super) progress: Progress,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(super) enum Progress {
    Auto,
    Tty,
    Plain,
}

/// Checks the text and keeps it, because the daemon reads the same syntax.
fn go_duration(text: &str) -> Result<String, String> {
    let is_valid = parse_go_duration(text).is_some_and(|nanoseconds| nanoseconds >= 0);
    if is_valid { Ok(text.to_owned()) } else { Err("use a duration such as 0s, 500ms, 10s or 1m30s".to_owned()) }
}
