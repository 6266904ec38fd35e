//! `skep`: one binary that is the daemon, the supervisor of its containers, a lab of several hosts, and the server in
//! the built-in image. This crate reads the command line and connects the other crates; it decides nothing else.

mod adopt;
mod args;
mod backup;
mod bench;
mod bench_network;
mod daemon;
mod doctor;
mod lab;
mod manual;
mod network;
mod options;
mod proxy;
mod service;
mod swarm;
mod whoami;

#[cfg(test)]
mod remote_tests;

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use args::{Cli, Command};

fn main() -> ExitCode {
    // The supervisor and a lab host are processes with a single thread, so no thread may start before the command is
    // known. The two that run beside every container come first, and parse their own arguments, so that they stay
    // small.
    let mut words = std::env::args().skip(1);
    match words.next().as_deref() {
        Some("supervisor") => return skep_engine::supervisor::main(words),
        Some("init") => return skep_engine::init::main(words),
        _ => {}
    }
    let cli = Cli::parse_from(arguments(std::env::args_os()));
    run(cli.command).unwrap_or_else(|error| {
        eprintln!("skep: {error:#}");
        ExitCode::FAILURE
    })
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Daemon(flags) => daemon::run(*flags),
        Command::Adopt(flags) => adopt::run(&flags),
        Command::Lab(command) => lab::run(command),
        Command::Swarm { host, command } => swarm::run(&host, command),
        Command::Service { host, command } => service::run(&host, command),
        Command::Network { host, command } => network::run(&host, command),
        Command::Proxy { host, command } => proxy::run(&host, command),
        Command::LabHost { spec } => lab::host(&spec),
        Command::Whoami(flags) => whoami::run(&flags),
        Command::BenchEngine { image_tar, rounds } => bench::run(&image_tar, rounds),
        Command::BenchNetwork(command) => bench_network::run(&command),
        Command::Doctor { format, data_root } => doctor::run(data_root.as_deref(), &format),
        Command::Teardown(flags) => daemon::teardown::run(*flags),
        Command::Manual { folder } => manual::write(&folder),
        Command::Completion { shell } => {
            // The generator panics if its reader goes away.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "skep", &mut script);
            std::io::Write::write_all(&mut std::io::stdout(), &script)?;
            Ok(ExitCode::SUCCESS)
        }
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
