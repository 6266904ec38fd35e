//! Decides which stack a command acts on: the stack that the user names, or else the stack of the Compose project in
//! the current folder.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueHint};
use skep_compose::Options;
use skep_model::deploys::stack::previews::stack_name;
use skep_model::monitoring::overview::StackRow;

use super::folder::Folder;
use crate::api::Api;
use crate::complete;
use crate::context::{Daemon, SwarmSource};
use crate::disk::{self, Disk};
use crate::names::name_of_project;
use crate::system::to_slashes;

/// The flags of `docker compose` that decide the project's name.
#[derive(Args, Clone, Default)]
#[command(next_help_heading = "Project")]
pub(crate) struct StackChoice {
    /// Name of the stack [default: that of the project in this folder]
    #[arg(short, long = "stack", alias = "project-name", value_name = "NAME", value_parser = project_name)]
    #[arg(add = complete::deployed_stacks())]
    pub(super) project_name: Option<String>,
    /// Compose file; may be repeated
    #[arg(short, long, value_hint = ValueHint::FilePath)]
    file: Vec<String>,
    /// File with the variables that the project's name needs [default: .env]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    env_file: Vec<String>,
    /// Folder of the project [default: that of the first file]
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    project_directory: Option<String>,
    /// Work on this preview of the stack
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), add = complete::previews())]
    pub(super) preview: Option<String>,
}

/// `docker compose run` has `-p` for ports.
fn project_name(text: &str) -> anyhow::Result<String> {
    anyhow::ensure!(!text.is_empty() && !text.contains(':'), "name a stack. For a port, use `skep port-forward`");
    Ok(text.to_owned())
}

impl StackChoice {
    pub(crate) fn name(&self) -> anyhow::Result<String> {
        let stack = self.project_name.clone().map_or_else(|| name_of_project(&self.options()?), Ok)?;
        Ok(self.preview.as_ref().map(|name| stack_name(&stack, name)).unwrap_or(stack))
    }

    /// Refuses a change of a stack or on a swarm that is only guessed, and is not that of this folder's last deploy.
    pub(super) async fn check_change(&self, api: &Api) -> anyhow::Result<()> {
        if self.project_name.is_some() && api.swarm.source != SwarmSource::Current {
            return Ok(());
        }
        let options = Options { name: self.project_name.clone(), ..self.options()? };
        Folder::read(api, &Disk::default(), &options).await?.map_or(Ok(()), |folder| folder.check_change(api))
    }

    /// Whether no flag chooses the project, so that the working directory does.
    pub(super) fn is_implicit(&self) -> bool {
        self.arguments().is_empty()
    }

    /// Returns the same choice as flags of `skep deploy`.
    pub(super) fn arguments(&self) -> Vec<String> {
        let flag = |name: &'static str| move |value: &String| format!("--{name}={value}");
        (self.project_name.iter().map(flag("project-name")))
            .chain(self.file.iter().map(flag("file")))
            .chain(self.env_file.iter().map(flag("env-file")))
            .chain(self.project_directory.iter().map(flag("project-directory")))
            .chain(self.preview.iter().map(flag("preview")))
            .collect()
    }

    pub(super) fn options(&self) -> anyhow::Result<Options> {
        Ok(Options {
            files: self.file.iter().map(|path| to_slashes(path)).collect(),
            env_files: self.env_file.iter().map(|path| to_slashes(path)).collect(),
            project_directory: self.project_directory.as_deref().map(to_slashes),
            ..Options::in_folder(&disk::working_directory()?)
        })
    }
}

/// The stack of a command of `skep stack`.
#[derive(Args)]
pub struct StackName {
    /// Name of the stack [default: that of the project in this folder]
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::deployed_stacks())]
    stack: Option<String>,
    /// The same as STACK
    #[arg(short, long = "stack", alias = "project-name", value_name = "NAME", value_parser = project_name)]
    #[arg(add = complete::deployed_stacks())]
    project_name: Option<String>,
    /// Work on this preview of the stack
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), add = complete::previews())]
    preview: Option<String>,
}

impl StackName {
    pub(super) fn name(self) -> anyhow::Result<String> {
        self.choice()?.name()
    }

    pub(super) fn choice(self) -> anyhow::Result<StackChoice> {
        anyhow::ensure!(self.stack.is_none() || self.project_name.is_none(), "name the stack only once");
        Ok(StackChoice {
            project_name: self.stack.or(self.project_name),
            preview: self.preview,
            ..StackChoice::default()
        })
    }

    /// With -p, the first word is no stack. Removes and returns it.
    pub(super) fn take_other_word(&mut self) -> Option<String> {
        self.stack.take_if(|_| self.project_name.is_some())
    }

    /// Removes and returns the first word if it is the number of a revision, and no stack has that name.
    pub(super) async fn take_revision(&mut self, api: &Api) -> anyhow::Result<Option<u64>> {
        let Some(number) = self.stack.as_ref().and_then(|word| word.parse().ok()) else { return Ok(None) };
        let stacks: Vec<StackRow> = api.get("/skep/stacks").await?;
        Ok(self.stack.take_if(|word| stacks.iter().all(|stack| stack.name != *word)).and(Some(number)))
    }
}

/// A command's own flags, with those that choose the stack and the daemon.
#[derive(Args)]
pub struct OnStack<T: Args> {
    #[command(flatten)]
    flags: T,
    #[command(flatten)]
    pub(super) choice: StackChoice,
    #[command(flatten)]
    daemon: Daemon,
}

impl<T: Args> OnStack<T> {
    /// Performs a command that changes the stack.
    pub(super) async fn change<R>(
        self,
        work: impl AsyncFnOnce(&Api, &str, T) -> anyhow::Result<R>,
    ) -> anyhow::Result<R> {
        self.daemon.announce()?;
        let choice = self.choice.clone();
        self.perform(async |api: &Api, stack: &str, flags| {
            Box::pin(choice.check_change(api)).await?;
            work(api, stack, flags).await
        })
        .await
    }

    pub(super) async fn perform<R>(
        self,
        work: impl AsyncFnOnce(&Api, &str, T) -> anyhow::Result<R>,
    ) -> anyhow::Result<R> {
        let stack = self.choice.name()?;
        let api = Api::signed_in(&self.daemon).await?;
        let result = Box::pin(work(&api, &stack, self.flags)).await;
        crate::suggest::near_names(&api, "/skep/stacks", result).await
    }
}
