//! `skep network …`: commands that `docker network` lacks.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use anyhow::Context;
use clap::Subcommand;
use skep_model::networking::doctor::{Diagnosis, HostChecks, PairChecks};

use crate::api::Api;
use crate::format::{Format, make_plain};

#[derive(Subcommand)]
pub enum NetworkCommand {
    /// Test all connections between hosts (ports, packet sizes), clocks and kernels; report what is wrong and what to
    /// do
    Doctor {
        #[command(flatten)]
        format: Format,
    },
}

pub(crate) async fn run(api: &Api, NetworkCommand::Doctor { format }: NetworkCommand) -> anyhow::Result<ExitCode> {
    if std::io::stderr().is_terminal() {
        eprintln!("Testing the connections between all hosts...");
    }
    let mut answer: serde_json::Value = api.get("/skep/network/doctor").await?;
    make_plain(&mut answer);
    let diagnosis: Diagnosis = serde_json::from_value(answer.clone()).context("cannot parse the daemon's response")?;
    format.report(&answer, || show(&diagnosis))?;
    Ok(if diagnosis.healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn show(diagnosis: &Diagnosis) -> std::io::Result<()> {
    let mut table = tabwriter::TabWriter::new(std::io::stdout()).padding(3);
    writeln!(table, "HOST\tADDRESS\tCLOCK\tLINK\tMTU\tKERNEL\tCGROUP")?;
    for host in &diagnosis.hosts {
        writeln!(table, "{}", row(host))?;
    }
    table.flush()?;
    println!();
    let ports: std::collections::BTreeSet<&String> =
        diagnosis.pairs.iter().flat_map(|pair| pair.ports.keys()).collect();
    let mut table = tabwriter::TabWriter::new(std::io::stdout()).padding(3);
    let heads: Vec<&str> = ports.iter().map(|port| port.as_str()).collect();
    let has_paths = diagnosis.pairs.iter().any(|pair| pair.path.is_some());
    let last = if has_paths { "PACKETS\tPATH" } else { "PACKETS" };
    writeln!(table, "FROM\tTO\t{}\t{last}", heads.join("\t").to_uppercase())?;
    for pair in &diagnosis.pairs {
        let cell = |port: &&String| match pair.ports.get(*port).map(String::as_str) {
            None => "-",
            Some("") => "ok",
            Some(why) => why,
        };
        let cells: Vec<&str> = ports.iter().map(cell).collect();
        let last = pair.path.as_ref().map_or_else(|| packets(pair), |path| format!("{}\t{path}", path.packet_bytes));
        writeln!(table, "{}\t{}\t{}\t{last}", pair.from, pair.to, cells.join("\t"))?;
    }
    table.flush()?;
    if diagnosis.encrypted {
        println!("\nAll traffic between the hosts is encrypted.");
    }
    for finding in &diagnosis.findings {
        println!("\n{}", finding.says);
        if !finding.advice.is_empty() {
            println!("  {}", finding.advice);
        }
    }
    if diagnosis.healthy {
        println!("\nNo problems found{}.", if diagnosis.findings.is_empty() { "" } else { " between the hosts" });
    }
    Ok(())
}

fn row(host: &HostChecks) -> String {
    if !host.answered {
        return format!("{}\t{}\tno answer", host.host, host.address);
    }
    let mtu = host.link_mtu.map(|mtu| mtu.to_string()).unwrap_or_default();
    let (link, kernel) = (&host.link, &host.kernel);
    format!("{}\t{}\t{:+} ms\t{link}\t{mtu}\t{kernel}\tv{}", host.host, host.address, host.clock_ms, host.cgroup)
}

/// Largest packet that arrived, out of the size that the networks need.
fn packets(pair: &PairChecks) -> String {
    match pair.packet_bytes {
        None => "-".into(),
        Some(size) if size >= pair.needed_bytes => "ok".into(),
        Some(size) => format!("{size} of {}", pair.needed_bytes),
    }
}
