//! `skep doctor`: reports what will not work on this host, and what to do. It works with and without a running daemon.
//!
//! `facts` examines the host, `findings` decides. The checks of a whole swarm are in the crate `cli`.

mod configuration;
mod facts;
mod findings;
mod parse;
mod sys;
mod web_ports;

use std::io::Write;
use std::path::Path;

use facts::Facts;
use findings::{Finding, State};

/// Returns whether no check has failed.
pub(crate) fn run(data_root: Option<&Path>, format: &skep_cli::Format) -> anyhow::Result<bool> {
    let mut findings = findings::examine(&Facts::gather(data_root));
    findings.extend(web_ports::examine());
    format.report(&findings, || print(&findings))?;
    Ok(findings::worst(&findings) != State::Fails)
}

fn print(findings: &[Finding]) -> std::io::Result<()> {
    let mut table = tabwriter::TabWriter::new(std::io::stdout()).padding(3);
    writeln!(table, "CHECK\tSTATE\tWHAT IS THERE")?;
    for finding in findings {
        let state = match finding.state {
            State::Ok => "ok",
            State::Warning => "warning",
            State::Fails => "FAILS",
        };
        writeln!(table, "{}\t{state}\t{}", finding.check, finding.says)?;
        if !finding.advice.is_empty() {
            writeln!(table, "\t\t-> {}", finding.advice)?;
        }
    }
    table.flush()?;
    let count = |state: State| findings.iter().filter(|finding| finding.state == state).count();
    let host = nix::unistd::gethostname().unwrap_or_default();
    println!("\nThese checks are of this machine, {}.", host.display());
    match (count(State::Fails), count(State::Warning)) {
        (0, 0) => println!("No problems found."),
        (0, warnings) => println!("No check failed. Warnings: {warnings}."),
        (failures, _) => println!("{failures} of {} checks failed.", findings.len()),
    }
    Ok(())
}
