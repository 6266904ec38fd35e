//! `skep exec`, which runs a command in a service's running container, and the flags that it shares with `skep run`.

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use anyhow::ensure;
use clap::{ArgAction, Args};
use skep_api::container::ExecCreate;
use skep_model::containers::container::StringOrList;

use crate::api::Api;
use crate::stack::members;
use crate::{attach, complete};

#[derive(Args)]
pub(super) struct ProcessFlags {
    /// The service as in the Compose file, then the command with its arguments
    #[arg(value_names = ["SERVICE", "COMMAND"], required = true, num_args = 1.., trailing_var_arg = true)]
    #[arg(add = complete::services_of_stack())]
    words: Vec<String>,
    /// Run in the background
    #[arg(short, long)]
    pub(super) detach: bool,
    /// Set a variable; a name alone takes this shell's value
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Run as this user
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub(super) user: String,
    /// Working directory in the container
    #[arg(short, long, value_name = "DIR", default_value = "", hide_default_value = true)]
    pub(super) workdir: String,
    /// Use no terminal [default: one if both input and output are terminals]
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// Use a terminal if there is one, which is the default
    #[arg(short, long, hide = true, conflicts_with = "no_tty")]
    tty: bool,
    /// Pass standard input on
    #[arg(short, long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, hide = true)]
    #[arg(default_value = "true", default_missing_value = "true")]
    interactive: bool,
}

impl ProcessFlags {
    pub(super) fn service(&self) -> &str {
        &self.words[0]
    }

    /// kubectl's users put `--` before it.
    pub(super) fn command(&self) -> Vec<String> {
        self.words[1..].iter().skip_while(|word| *word == "--").cloned().collect()
    }

    pub(super) fn variables(&self) -> Vec<String> {
        let with_value = |text: &String| match text.contains('=') {
            true => Some(text.clone()),
            false => std::env::var(text).ok().map(|value| format!("{text}={value}")),
        };
        self.env.iter().filter_map(with_value).collect()
    }

    pub(super) fn streams(&self) -> attach::Streams {
        let has_input = self.interactive && !self.detach;
        let is_tty = has_input && !self.no_tty && io::stdin().is_terminal() && io::stdout().is_terminal();
        attach::Streams { has_input, is_tty, marks_ends: true }
    }
}

#[derive(Args)]
pub struct ExecFlags {
    #[command(flatten)]
    process: ProcessFlags,
    /// Number of the replica [default: the first that runs]
    #[arg(long)]
    index: Option<u64>,
    /// Give the command all capabilities; it needs an admin
    #[arg(long)]
    privileged: bool,
}

/// With `takes_other_stacks`, the service may be another stack's, by its full name.
pub(super) async fn exec(
    api: &Api,
    stack: &str,
    takes_other_stacks: bool,
    ExecFlags { process, index, privileged }: ExecFlags,
) -> anyhow::Result<ExitCode> {
    let (service, streams) = (process.service(), process.streams());
    ensure!(!process.command().is_empty(), "name a command, as in `skep exec {service} sh`");
    let stack = if takes_other_stacks { members::stack_with(api, stack, service).await } else { stack.to_owned() };
    let containers = members::containers(api, &stack, service, index).await?;
    let config = ExecCreate {
        cmd: Some(StringOrList(process.command())),
        env: process.variables(),
        tty: streams.is_tty,
        attach_stdin: streams.has_input,
        attach_stdout: !process.detach,
        attach_stderr: !process.detach,
        user: process.user,
        working_dir: process.workdir,
        privileged,
        ..ExecCreate::default()
    };
    attach::exec(api, &containers[0], config).await
}
