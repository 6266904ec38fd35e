//! `skep`: one binary that is the daemon, the supervisor of its containers, a lab of several hosts, and the server in
//! the built-in image. This crate reads the command line and connects the other crates; it decides nothing else.

mod adopt;
mod args;
mod bench;
mod bench_network;
mod bench_workers;
mod daemon;
mod docker_hint;
mod doctor;
mod lab;
mod manual;
mod options;
mod whoami;

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use clap::{CommandFactory, Parser};
use clap_complete::Shell;

use args::{Cli, Command};

/// The completion scripts call this program with this variable, so that it can ask the daemon for names.
const COMPLETE: &str = "SKEP_COMPLETE";

fn main() -> ExitCode {
    // The supervisor and a lab host are processes with a single thread, so no thread may start before the command is
    // known. The two that run beside every container come first, and parse their own arguments, so that they stay
    // small.
    let mut words = std::env::args().skip(1);
    match words.next().as_deref() {
        Some("supervisor") => return skep_engine::supervisor::main(words),
        Some("companion") => return daemon::companions::main(words),
        Some("init") => return skep_engine::init::main(words),
        Some("backup-job") => return skep_backup::run(std::io::stdin(), std::io::stdout()),
        _ => {}
    }
    clap_complete::CompleteEnv::with_factory(Cli::command).var(COMPLETE).complete();
    let arguments = arguments(std::env::args_os());
    let cli = match Cli::try_parse_from(&arguments).map_err(|error| with_docker_hint(error, &arguments)) {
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
    run(cli.command).unwrap_or_else(|error| {
        format!("skep: {error:#}").lines().for_each(|line| eprintln!("{}", skep_model::text::plain(line)));
        ExitCode::FAILURE
    })
}

/// Replaces the error about an unknown subcommand if the docker CLI has that command.
fn with_docker_hint(error: clap::Error, arguments: &[OsString]) -> clap::Error {
    let kind = clap::error::ErrorKind::InvalidSubcommand;
    match docker_hint::hint(arguments).filter(|_| error.kind() == kind) {
        Some(hint) => clap::Error::raw(kind, format!("{hint}\n")),
        None => error,
    }
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Daemon(flags) => daemon::run(*flags),
        Command::Adopt(flags) => adopt::run(&flags),
        Command::Lab(command) => lab::run(command),
        Command::Client(command) => command.run(),
        Command::BuildInfo => daemon::upgrade::print_build(),
        Command::UpgradeGuard { job } => Ok(skep_installer::guard::run(&job).map(|()| ExitCode::SUCCESS)?),
        Command::LabHost { spec } => lab::host(&spec),
        Command::Whoami(flags) => whoami::run(&flags),
        Command::BenchEngine { image_tar, rounds } => bench::run(&image_tar, rounds),
        Command::BenchWorkers(flags) => daemon::raise_open_files_limit().and_then(|_| bench_workers::run(&flags)),
        Command::BenchNetwork(command) => bench_network::run(&command),
        Command::Doctor { format, data_root, of_swarm } => {
            of_swarm.run(&format)?.map_or_else(|| doctor::run(data_root.as_deref(), &format), Ok)
        }
        Command::Teardown(flags) => daemon::teardown::run(*flags),
        Command::Manual { folder } => manual::write(&folder),
        Command::Completion { shell } => print_completion(shell),
    }
}

fn print_completion(shell: Shell) -> anyhow::Result<ExitCode> {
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

/// A program called `dockerd` is the daemon, so that Docker's own unit starts it unchanged.
fn arguments(given: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = given.collect();
    if arguments.first().is_some_and(|program| Path::new(program).file_name() == Some(OsStr::new("dockerd"))) {
        arguments.insert(1, "daemon".into());
    }
    // The flag that chooses the daemon may come before the command, as with docker.
    let first = arguments.get(1).and_then(|it| it.to_str()).unwrap_or_default();
    let command = if first.contains('=') { 2 } else { 3 };
    if matches!(first.split('=').next(), Some("-H" | "--host" | "-c" | "--context")) && command < arguments.len() {
        arguments[1..=command].rotate_right(1);
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_called_dockerd_is_the_daemon() {
        let parse = |words: &[&str]| Cli::try_parse_from(arguments(words.iter().map(OsString::from))).unwrap().command;
        // The command line in Docker's own unit.
        let docker = ["/usr/bin/dockerd", "-H", "fd://", "--containerd=/run/containerd/containerd.sock"];
        assert!(matches!(parse(&docker), Command::Daemon(flags) if flags.options.text("containerd").is_some()));
        assert!(matches!(parse(&["skep", "daemon"]), Command::Daemon(_)));
    }
}
