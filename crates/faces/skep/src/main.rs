//! The `skep` binary. Depending on its command, it is the client, the daemon, the supervisor of the containers, a test
//! lab of several hosts, or the web server in the built-in image.
//!
//! This crate reads the command line and connects the other crates; it decides nothing else.

mod adopt;
mod args;
mod bench;
mod bench_network;
mod bench_workers;
mod daemon;
mod doctor;
mod lab;
mod manual;
mod options;
mod provision;
mod whoami;

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use args::{Cli, Command};

fn main() -> ExitCode {
    // The supervisor and a lab host are processes with a single thread, so no thread may start before the command is
    // known. The two that run beside every container come first, and parse their own arguments, so that they stay
    // small.
    let mut words = std::env::args().skip(1);
    let command = words.next();
    // The init of a container passes signals on to its child.
    if command.as_deref() == Some("init") {
        return skep_engine::init::main(words);
    }
    skep_os::crashes::catch_fatal_signals();
    match command.as_deref() {
        Some("supervisor") => return skep_engine::supervisor::main(words),
        Some("companion") => return daemon::companions::main(words),
        Some(daemon::freeze_guard::COMMAND) => return daemon::freeze_guard::main(words),
        Some("backup-job") => return skep_backup::run(std::io::stdin(), std::io::stdout()),
        _ => {}
    }
    skep_cli::entry::main(arguments(std::env::args_os()), |cli: Cli| run(cli.command))
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Daemon(flags) => daemon::run(*flags),
        Command::Adopt(flags) => adopt::run(&flags),
        Command::Lab(command) => lab::run(command),
        Command::Client(command) => command.run(),
        Command::Provision { rehearse } => provision::run(rehearse),
        Command::BuildInfo => daemon::upgrade::print_build(),
        Command::UpgradeGuard { job } => Ok(skep_installer::guard::run(&job).map(|()| ExitCode::SUCCESS)?),
        Command::LabHost { spec } => lab::host(&spec),
        Command::Whoami(flags) => whoami::run(&flags),
        Command::BenchEngine { image_tar, rounds } => bench::run(&image_tar, rounds),
        Command::BenchWorkers(flags) => daemon::raise_open_files_limit().and_then(|_| bench_workers::run(&flags)),
        Command::BenchNetwork(command) => bench_network::run(&command),
        Command::Doctor { format, data_root: Some(folder), .. } => {
            Ok(if doctor::run(Some(&folder), &format)? { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        Command::Doctor { format, of_swarm, .. } => of_swarm.run(&format, Some(&|| doctor::run(None, &format))),
        Command::Teardown(flags) => daemon::teardown::run(*flags),
        Command::Manual { folder } => manual::write(&folder),
        Command::Completion { shell } => skep_cli::entry::print_completion(shell),
    }
}

/// A program called `dockerd` is the daemon, so that Docker's own unit starts it unchanged.
fn arguments(given: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = given.collect();
    if arguments.first().is_some_and(|program| Path::new(program).file_name() == Some(OsStr::new("dockerd"))) {
        arguments.insert(1, "daemon".into());
    }
    arguments
}

#[cfg(test)]
mod tests {
    use clap::Parser;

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
