//! The start and the end of both programs: the whole `skep`, and the client alone.

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use anyhow::Context;
use clap_complete::Shell;

use crate::docker_hint;

/// The completion scripts call this program with this variable, so that it can ask the daemon for names.
const COMPLETE: &str = "SKEP_COMPLETE";

/// Parses the command line, runs it, and prints its error.
pub fn main<T: clap::Parser>(mut arguments: Vec<OsString>, run: fn(T) -> anyhow::Result<ExitCode>) -> ExitCode {
    clap_complete::CompleteEnv::with_factory(T::command).var(COMPLETE).complete();
    // The flag that chooses the daemon may come before the command, as with docker.
    let first = arguments.get(1).and_then(|it| it.to_str()).unwrap_or_default();
    let command = if first.contains('=') { 2 } else { 3 };
    if matches!(first.split('=').next(), Some("-H" | "--host" | "-c" | "--context")) && command < arguments.len() {
        arguments[1..=command].rotate_right(1);
    }
    let cli = match T::try_parse_from(&arguments).map_err(|error| with_docker_hint(error, &arguments)) {
        Ok(cli) => cli,
        // clap exits with 2, by which `skep stack plan` reports changes.
        Err(error)
            if error.use_stderr() && arguments.get(1).is_some_and(|word| word == "deploy" || word == "stack") =>
        {
            let _ = error.print();
            return ExitCode::FAILURE;
        }
        Err(error) => error.exit(),
    };
    run(cli).unwrap_or_else(|error| {
        format!("skep: {error:#}").lines().for_each(|line| eprintln!("{}", skep_model::text::plain(line)));
        if let Some(advice) = advice(&error) {
            eprintln!("{advice}");
        }
        ExitCode::FAILURE
    })
}

/// Replaces the error about an unknown subcommand if the docker CLI has that command.
fn with_docker_hint(error: clap::Error, arguments: &[OsString]) -> clap::Error {
    let kind = clap::error::ErrorKind::InvalidSubcommand;
    match docker_hint::hint(arguments).filter(|_| error.kind() == kind) {
        Some(hint) => {
            let swarm = crate::context::Daemon { host: None, context: None }.known().ok().flatten();
            let flag = swarm.map(|(name, _)| format!("For the swarm {name}, docker needs `--context {name}`.\n"));
            clap::Error::raw(kind, format!("{hint}\n{}", flag.unwrap_or_default()))
        }
        None => error,
    }
}

pub fn print_completion(shell: Shell) -> anyhow::Result<ExitCode> {
    let shells = clap_complete::env::Shells::builtins();
    let completer = shells.completer(&shell.to_string()).context("there is no completion for this shell")?;
    let mut out = std::io::stdout();
    completer.write_registration(COMPLETE, "skep", "skep", "skep", &mut out)?;
    if shell == Shell::Zsh {
        // zsh loads an installed script at the first Tab, which would complete nothing.
        writeln!(out, r#"if [ "$funcstack[1]" = _skep ]; then _clap_dynamic_completer_skep "$@"; fi"#)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn advice(error: &anyhow::Error) -> Option<String> {
    let is_laptop =
        |host: &str| host == crate::context::DEFAULT_HOST || host.starts_with("npipe:") || host.contains("/.docker/");
    match error.downcast_ref()? {
        skep_client::Error::Connect { host, .. } | skep_client::Error::UnknownRequest(host) if is_laptop(host) => {
            Some("For a swarm on other machines, run `skep setup USER@HOST` or `skep login URL` first.".to_owned())
        }
        skep_client::Error::Refused { status: hyper::StatusCode::UNAUTHORIZED, .. } => {
            Some("`skep login` signs in again. A job needs SKEP_TOKEN.".to_owned())
        }
        skep_client::Error::NoAnswer(_) => crate::other_manager::switch(),
        _ => None,
    }
}
