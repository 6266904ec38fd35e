//! The client-only build of `skep`, without the daemon, for laptops and CI jobs.

use std::process::ExitCode;

use skep_cli::{Format, SwarmDoctor, entry};

/// Set up a swarm, and deploy Compose projects on it
#[derive(clap::Parser)]
#[command(name = "skep", bin_name = "skep", version, arg_required_else_help = true)]
enum Cli {
    #[command(flatten)]
    Client(Box<skep_cli::Command>),
    /// Check the swarm's hosts, the network between them, and what it exposes
    Doctor {
        #[command(flatten)]
        format: Format,
        #[command(flatten)]
        of_swarm: SwarmDoctor,
    },
    /// Print a completion script for a shell
    Completion { shell: clap_complete::Shell },
}

/// That of Linux. The first thread on Windows has an eighth of it.
const STACK_BYTES: usize = 8 << 20;

fn main() -> std::io::Result<ExitCode> {
    // The question also turns escape codes on in an old console.
    #[cfg(windows)]
    crossterm::ansi_support::supports_ansi();
    #[cfg(target_os = "linux")]
    skep_os::crashes::catch_fatal_signals();
    let thread = std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(|| entry::main(std::env::args_os().collect(), run))?;
    Ok(thread.join().unwrap_or(ExitCode::FAILURE))
}

fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    match cli {
        Cli::Client(command) => command.run(),
        Cli::Doctor { format, of_swarm } => of_swarm.run(&format, None),
        Cli::Completion { shell } => entry::print_completion(shell),
    }
}
