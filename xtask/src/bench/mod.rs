//! Benchmarks of the same operations on skep and on real dockerd, in one run and on the same kind of lab. The ratio
//! counts, because absolute times on a shared machine mean little.
//!
//! Each time is measured from the request until polling `/tasks` every 10 ms shows the wanted state.

mod api;
mod build;
mod cluster;
mod dashboard;
mod drops;
mod engine;
mod http;
mod idle;
mod lab;
mod network;
mod overlays;
mod scheduler;
mod services;
mod soak;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use services::ImageTar;

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Part {
    /// One host: run, exec, logs, cp, import, load and pull; needs docker-registry and 12 GB of disk
    Engine,
    /// docker build with and without its cache, and a built image's way to other nodes; needs buildx
    Build,
    /// Services on one manager and two workers
    Services,
    /// Three managers: killed leaders and hosts, writes, reads, a restart with 10,000 tasks
    Cluster,
    /// Requests lost in updates, scaling down and drain, at 1,000 per second; skep only
    Drops,
    /// The proxy beside others; needs traefik, caddy, nginx, haproxy, h2load and ab
    Http,
    /// One TCP stream over a plain and an encrypted overlay; skep only, needs iperf3
    Overlays,
    /// Cost of a request on different paths, and time until every host knows a change; skep only, needs wrk, nginx,
    /// haproxy and iperf3
    Network,
    /// Cost of a swarm at rest to its hosts, and of new tasks to hosts that do not run them; skep only
    Idle,
    /// Cost of metrics and speed of the dashboard with 50 hosts and 1,000 tasks; skep only, needs what ./test installs
    Dashboard,
    /// The scheduler alone: tasks placed in memory, compared with swarmkit's recorded times
    Scheduler,
    /// Live nodes reported as down, on an idle network and under packet loss; takes twice --minutes
    Soak,
}

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Parts to measure [default: all except the soak]
    #[arg(value_enum)]
    parts: Vec<Part>,
    /// Numbers of replicas to create and remove
    #[arg(long, default_value = "1,10,50", value_delimiter = ',')]
    sizes: Vec<u64>,
    /// Daemon to compare with; skipped if it is not installed
    #[arg(long, default_value = "dockerd")]
    peer: String,
    /// Rounds of the engine, services and http parts on each side, in turn; the median is printed
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Number of leaders and of hosts that the cluster part kills on skep; the other daemon takes long, and has three
    /// of each
    #[arg(long, default_value_t = 20)]
    kills: usize,
    /// Length of each half of the soak
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Rounds of the network part
    #[arg(long, default_value_t = 7)]
    network_rounds: usize,
    /// Seconds of traffic per path and round in the network part
    #[arg(long, default_value_t = 3)]
    network_seconds: u64,
    /// Containers per host when the network part measures how fast hosts learn of a change
    #[arg(long, default_value_t = 100)]
    containers: u64,
    /// Measure only skep
    #[arg(long)]
    alone: bool,
}

/// Metric -> value of each round.
type Figures = BTreeMap<String, Vec<f64>>;

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let wanted = |part| if options.parts.is_empty() { part != Part::Soak } else { options.parts.contains(&part) };
    if wanted(Part::Scheduler) {
        scheduler::measure()?;
        if options.parts == [Part::Scheduler] {
            return Ok(());
        }
    }
    let skep = skep_binary()?;
    let peer = Some(options.peer.as_str()).filter(|peer| {
        !options.alone && Command::new(peer).arg("--version").output().is_ok_and(|o| o.status.success())
    });
    let (mut ours, mut theirs) = (Figures::new(), Figures::new());
    let tar = ImageTar::make()?;
    if wanted(Part::Engine) {
        engine::inside(&skep, &tar, &mut ours)?;
        let files = engine::files(&tar)?;
        for _ in 0..options.rounds {
            engine::measure(&skep, None, files.path(), &mut ours)?;
            if peer.is_some() {
                engine::measure(&skep, peer, files.path(), &mut theirs)?;
            }
        }
    }
    if wanted(Part::Build) {
        build::measure(&skep, None, &tar, &mut ours)?;
        if peer.is_some() {
            build::measure(&skep, peer, &tar, &mut theirs)?;
        }
        build::spread(&skep, &tar, &mut ours)?;
    }
    if wanted(Part::Services) {
        for _ in 0..options.rounds {
            services::measure(&skep, "bench", None, options, &tar, &mut ours)?;
            if peer.is_some() {
                services::measure(&skep, "peer", peer, options, &tar, &mut theirs)?;
            }
        }
    }
    if wanted(Part::Cluster) {
        cluster::measure(&skep, "bench", None, options.kills, &tar, &mut ours)?;
        cluster::restart(&skep, &mut ours)?;
        if peer.is_some() {
            cluster::measure(&skep, "peer", peer, options.kills.min(3), &tar, &mut theirs)?;
        }
    }
    if wanted(Part::Drops) {
        drops::WAYS.into_iter().try_for_each(|way| drops::measure(&skep, way, &mut ours))?;
    }
    if wanted(Part::Http) {
        http::measure(&skep, &tar, options.rounds, &mut ours)?;
    }
    if wanted(Part::Dashboard) {
        dashboard::measure(&skep, &mut ours)?;
    }
    if wanted(Part::Idle) {
        idle::measure(&skep, &mut ours)?;
    }
    if wanted(Part::Overlays) {
        overlays::measure(&skep, &tar, &mut ours)?;
    }
    if wanted(Part::Network) {
        network::measure(&skep, options, &tar, &mut ours)?;
    }
    if wanted(Part::Soak) {
        soak::measure(&skep, options.minutes, &mut ours)?;
    }
    print(&ours, &theirs);
    if peer.is_none() {
        println!("\n{} is not installed or not wanted: no peer in this run", options.peer);
    }
    Ok(())
}

/// Returns `SKEP_BIN`, or builds the program of the packages.
fn skep_binary() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os("SKEP_BIN") {
        return Ok(path.into());
    }
    crate::dist::program::build(&cargo_metadata::MetadataCommand::new().no_deps().exec()?)
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or(f64::NAN)
}

fn print(ours: &Figures, theirs: &Figures) {
    println!("\n{:<46} {:>10} {:>10} {:>8}", "", "skep", "dockerd", "ratio");
    for (name, values) in ours {
        let mine = median(values);
        match theirs.get(name).map(|v| median(v)) {
            Some(peer) => println!("{name:<46} {mine:>10.3} {peer:>10.3} {:>8.2}", mine / peer),
            None => println!("{name:<46} {mine:>10.3}"),
        }
    }
}
