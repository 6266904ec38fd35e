//! The project's development tools, which run as `cargo xtask COMMAND`.
//!
//! `tidy` checks rules that no compiler checks, and `bench` compares skep with dockerd. `conformance` writes the table
//! of what works, from the end-to-end tests. `sim` runs the control plane under simulated faults. `dist` makes the
//! files of a release, and `book` the manual's site. `vm` tests skep on virtual machines.

mod bench;
mod book;
mod conformance;
mod dist;
mod sim;
mod tidy;
mod vm;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "xtask", about = "The project's own tools")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Check dependencies between crates, what pure crates may use, the width of prose and stray files
    Tidy,
    /// Measure the same operations on skep and, if dockerd is installed, on dockerd; print the ratios
    Bench(Box<bench::Options>),
    /// Build the manual as a site with search
    Book,
    /// Write docs/contributing/conformance.md from the statements in the end-to-end tests
    Conformance {
        /// Fail instead of writing if the file is out of date
        #[arg(long)]
        check: bool,
    },
    /// Make the files of a release: tarball, .deb, .rpm, clients, install scripts, checksums and bill of materials
    Dist(dist::Options),
    /// Test skep on hosts with real kernels and systemd, in virtual machines; takes minutes
    Vm(vm::Options),
    /// Run the control plane under thousands of simulated faults, or repeat one run by its seed
    #[command(disable_help_flag = true)]
    Sim {
        /// `--seeds N`, `--from SEED`, `--seed SEED --trace`, `--help`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

fn main() -> anyhow::Result<()> {
    match Cli::parse().command {
        Command::Book => book::run(),
        Command::Tidy => tidy::run(),
        Command::Bench(options) => bench::run(&options),
        Command::Conformance { check } => conformance::run(check),
        Command::Dist(options) => dist::run(&options),
        Command::Vm(options) => vm::run(&options),
        Command::Sim { arguments } => sim::run(&arguments),
    }
}
