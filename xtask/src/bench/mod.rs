//! Benchmarks of the same operations on skep and on real dockerd, in one run and on the same kind of test cluster.
//!
//! What matters is the ratio of skep's time to dockerd's, because absolute times on a shared machine mean little. Each
//! time is measured from the request until `/tasks` shows the wanted state. `/tasks` is polled every 10 ms.

mod anywhere;
mod api;
mod auto;
mod backups;
mod build;
mod busy_build;
mod cluster;
mod crowd;
mod dashboard;
mod deploy;
mod drops;
mod engine;
mod far_link;
mod far_targets;
mod growth;
mod hosts;
mod http;
mod idle;
mod kubernetes;
mod lab;
mod logs;
mod machine;
mod network;
mod node_site;
mod overlays;
mod plots;
mod programs;
mod scale;
mod scheduler;
mod services;
mod soak;
mod start;
mod uplink;
mod viewers;
mod volumes;
mod wait;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::ValueEnum;
use services::ImageTar;

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Part {
    /// One host: run, exec, logs, cp, import, load and pull; needs docker-registry and 12 GB of disk
    Engine,
    /// docker build with and without its cache and beside a shop, and a built image's way to other nodes; needs buildx
    /// and PostgreSQL
    Build,
    /// Services on one manager and two workers
    Services,
    /// skep deploy beside docker compose up --wait, on one host; the peer needs docker-compose 2 or later
    Deploy,
    /// Three managers: killed leaders and hosts, writes, reads, a restart with 10,000 tasks
    Cluster,
    /// Requests lost in updates, scaling down and drain at 1,000 per second, and in deploys of a Node server; skep
    /// only, needs node
    Drops,
    /// The proxy beside others; needs traefik, caddy, nginx, haproxy, h2load and ab
    Http,
    /// One TCP stream over a plain and an encrypted overlay, and between hosts behind NAT; skep only, needs iperf3
    Overlays,
    /// Cost of a request on different paths, and time until every host knows a change; skep only, needs wrk, nginx,
    /// haproxy and iperf3
    Network,
    /// Cost of a swarm at rest to its hosts, and of new tasks to hosts that do not run them; skep only
    Idle,
    /// Waking and scaling a service, canaries, 1,000 schedules, and hosts behind NAT; skep only, needs iperf3
    Auto,
    /// Cost of metrics and speed of the dashboard with 50 hosts and 1,000 tasks; skep only, needs what ./test installs
    Dashboard,
    /// A search through 1 GiB of logs on three hosts, beside grep; skep only
    Logs,
    /// Move, backup and restore of a volume under a writer, beside rsync and restic; skep only, needs both
    Volumes,
    /// kubectl on one host, beside a real Kubernetes; docs/performance.md lists what the peer needs
    Kubernetes,
    /// Labs of many hosts: their start, and the cost of a published task to all of them; skep only
    Hosts,
    /// The start of a container on a network with many services; skep only
    Start,
    /// Thousands of workers without containers on three managers; skep only, needs 12 GB of memory and what ./test
    /// installs
    Scale,
    /// The scheduler alone: tasks placed in memory, compared with swarmkit's recorded times
    Scheduler,
    /// Memory, files, kernel objects and disk under deploys, backups and faults; skep only, takes twice --minutes
    Growth,
    /// Live nodes reported as down, on an idle network and under packet loss; takes twice --minutes
    Soak,
}

#[derive(Clone, clap::Args)]
pub(crate) struct Options {
    /// Parts to measure [default: all except growth and soak]
    #[arg(value_enum)]
    parts: Vec<Part>,
    /// Numbers of replicas to create and remove
    #[arg(long, default_value = "1,5,10,50", value_delimiter = ',')]
    sizes: Vec<u64>,
    /// Numbers of services in the projects of the deploy part
    #[arg(long, default_value = "10,100", value_delimiter = ',')]
    services: Vec<usize>,
    /// Docker Compose for the peer of the deploy part [default: the one that ./test installs, else docker-compose]
    #[arg(long, value_name = "PROGRAM")]
    compose: Option<PathBuf>,
    /// Daemon to compare with; skipped if it is not installed
    #[arg(long, default_value = "dockerd")]
    peer: String,
    /// Rounds of the engine, services, deploy, http, volumes and kubernetes parts on each side, in turn; the median is
    /// printed
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Number of leaders and of hosts that the cluster part kills on skep; the other daemon takes long, and has three
    /// of each
    #[arg(long, default_value_t = 20)]
    kills: usize,
    /// Length of each half of the growth and soak parts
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
    /// Size of the volume that the volumes part moves and backs up, in MiB
    #[arg(long, default_value_t = 1024)]
    volume_mib: u64,
    /// Number of files that share that size; 1000000 measures a million small ones
    #[arg(long, default_value_t = 10_000)]
    volume_files: u64,
    /// Number of pods that the kubernetes part lists
    #[arg(long, default_value_t = 5000)]
    listed_pods: u64,
    /// Numbers of hosts in the hosts part
    #[arg(long, value_delimiter = ',', default_value = "5,20,50,200")]
    hosts: Vec<usize>,
    /// Numbers of workers in the scale part. Each gets 30 tasks
    #[arg(long, default_value = "500,2000,5000", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(50..=20_000))]
    workers: Vec<u32>,
    /// Numbers of services on the network in the start part
    #[arg(long, value_delimiter = ',', default_value = "10,100,300,1000,3000")]
    neighbours: Vec<u32>,
    /// Size of the parts that measure only one: their bytes, files, hosts, tasks, routes, schedules or clients
    #[arg(long, value_enum, default_value = "full")]
    size: Size,
    /// Draw the plots of the hosts, start and scale parts into this folder; needs gnuplot
    #[arg(long, value_name = "DIR")]
    plots: Option<PathBuf>,
    /// In the auto part, leave out the schedules and the hosts behind NAT, which take most of its time
    #[arg(long)]
    short: bool,
    /// Measure only skep
    #[arg(long)]
    alone: bool,
    /// Another build of skep to compare with, in place of the peer. The two take turns at each part, --rounds times
    #[arg(long, value_name = "PROGRAM", conflicts_with_all = ["peer", "alone"])]
    against: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Size {
    Full,
    /// Figures keep the names that they have at the full size
    Tenth,
}

impl Size {
    fn of(self, full: usize) -> usize {
        match self {
            Self::Full => full,
            Self::Tenth => full.div_ceil(10),
        }
    }
}

impl Options {
    fn at_their_size(&self) -> Self {
        let mut sized = self.clone();
        for amount in [&mut sized.containers, &mut sized.volume_mib, &mut sized.volume_files, &mut sized.listed_pods] {
            *amount = self.size.of(*amount as usize) as u64;
        }
        sized
    }
}

/// Metric -> value of each round.
type Figures = BTreeMap<String, Vec<f64>>;

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let options = &options.at_their_size();
    println!("{}", machine::describe()?);
    if options.size == Size::Tenth {
        println!("All sizes are a tenth of what the names of the figures say.");
    }
    let mut parts = Part::value_variants().to_vec();
    parts.retain(|part| {
        if options.parts.is_empty() { ![Part::Growth, Part::Soak].contains(part) } else { options.parts.contains(part) }
    });
    if parts == [Part::Scheduler] {
        return scheduler::measure();
    }
    programs::check(&parts, &std::env::var("PATH")?)?;
    let (skep, tar) = (skep_binary()?, ImageTar::make()?);
    if let Some(other) = &options.against {
        let (mut ours, mut theirs) = (Figures::new(), Figures::new());
        let run = |skep| Run { skep, peer: None, rounds: 1, options, tar: &tar };
        // The scheduler is measured in this checkout's tests, not in a program.
        for part in parts.into_iter().filter(|part| *part != Part::Scheduler) {
            for round in 0..options.rounds {
                let mut sides = [(&skep, &mut ours), (other, &mut theirs)];
                // Neither side is always the one that finds the caches warm.
                sides.rotate_left(round % 2);
                for (program, figures) in sides {
                    run(program).measure(part, figures, &mut Figures::new())?;
                }
            }
        }
        print(&ours, &theirs, "other");
        return Ok(());
    }
    let is_installed = |peer: &&str| Command::new(peer).arg("--version").output().is_ok_and(|o| o.status.success());
    let peer = Some(options.peer.as_str()).filter(|_| !options.alone).filter(is_installed);
    let run = Run { skep: &skep, peer, rounds: options.rounds, options, tar: &tar };
    for part in parts.iter().copied() {
        let (mut ours, mut theirs) = (Figures::new(), Figures::new());
        run.measure(part, &mut ours, &mut theirs)?;
        print(&ours, &theirs, if part == Part::Kubernetes { "peer" } else { "dockerd" });
        options.plots.iter().try_for_each(|folder| plots::draw(&ours, folder))?;
    }
    if peer.is_none() && parts != [Part::Kubernetes] {
        println!("\n{} is not installed or not wanted: no peer in this run", options.peer);
    }
    Ok(())
}

/// The build of skep that is measured, and the daemon that it is compared with.
struct Run<'a> {
    skep: &'a Path,
    peer: Option<&'a str>,
    rounds: usize,
    options: &'a Options,
    tar: &'a ImageTar,
}

impl Run<'_> {
    fn measure(&self, part: Part, ours: &mut Figures, theirs: &mut Figures) -> anyhow::Result<()> {
        let Self { skep, peer, rounds, options, tar } = *self;
        let size = options.size;
        match part {
            Part::Engine => {
                engine::inside(skep, tar, ours)?;
                let files = engine::files(tar, size)?;
                for _ in 0..rounds {
                    engine::measure(skep, None, files.path(), ours)?;
                    if peer.is_some() {
                        engine::measure(skep, peer, files.path(), theirs)?;
                    }
                }
            }
            Part::Build => {
                build::measure(skep, None, tar, size, ours)?;
                if peer.is_some() {
                    build::measure(skep, peer, tar, size, theirs)?;
                    busy_build::measure(skep, peer, theirs)?;
                }
                busy_build::measure(skep, None, ours)?;
                build::spread(skep, tar, size, ours)?;
            }
            Part::Services => {
                for _ in 0..rounds {
                    services::measure(skep, "bench", None, options, tar, ours)?;
                    if peer.is_some() {
                        services::measure(skep, "peer", peer, options, tar, theirs)?;
                    }
                }
            }
            Part::Deploy => {
                for _ in 0..rounds {
                    deploy::measure(skep, options, tar, ours)?;
                    uplink::measure(skep, None, tar, ours)?;
                    if let Some(peer) = peer {
                        deploy::measure_compose(skep, peer, options, tar, theirs)?;
                        uplink::measure(skep, Some((peer, &deploy::compose_program(options)?)), tar, theirs)?;
                    }
                }
            }
            Part::Cluster => {
                cluster::measure(skep, "bench", None, options.kills, tar, ours)?;
                cluster::restart(skep, size, ours)?;
                if peer.is_some() {
                    cluster::measure(skep, "peer", peer, options.kills.min(3), tar, theirs)?;
                }
            }
            Part::Drops => {
                drops::WAYS.into_iter().try_for_each(|way| drops::measure(skep, way, size, ours))?;
                node_site::measure(skep, ours)?;
            }
            Part::Http => http::measure(skep, tar, rounds, size, ours)?,
            Part::Overlays => overlays::measure(skep, tar, ours).and_then(|()| anywhere::measure(skep, tar, ours))?,
            Part::Network => network::measure(skep, options, tar, ours)?,
            Part::Auto => {
                auto::measure_traffic(skep, tar, ours)?;
                if !options.short {
                    auto::measure_schedules(skep, size, ours)?;
                    anywhere::measure(skep, tar, ours)?;
                }
            }
            Part::Idle => idle::measure(skep, size, ours)?,
            Part::Dashboard => dashboard::measure(skep, size, ours)?,
            Part::Logs => logs::measure(skep, tar, size, ours)?,
            Part::Volumes => {
                for _ in 0..rounds {
                    volumes::measure(skep, options, tar, ours)?;
                    backups::measure(skep, options, tar, ours)?;
                }
            }
            Part::Kubernetes => {
                for _ in 0..rounds {
                    if !options.alone && options.against.is_none() {
                        kubernetes::measure_peer(skep, options, tar, theirs)?;
                    }
                    kubernetes::measure(skep, options, tar, ours)?;
                }
            }
            Part::Hosts => options.hosts.iter().try_for_each(|hosts| hosts::measure(skep, *hosts, ours))?,
            Part::Start => start::measure(skep, &options.neighbours, tar, ours)?,
            Part::Scale => options.workers.iter().try_for_each(|workers| scale::measure(skep, *workers, ours))?,
            Part::Scheduler => scheduler::measure()?,
            Part::Growth => growth::measure(skep, tar, options.minutes * 2, ours)?,
            Part::Soak => soak::measure(skep, options.minutes, ours)?,
        }
        Ok(())
    }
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

fn print(ours: &Figures, theirs: &Figures, peer_name: &str) {
    println!("\n{:<46} {:>10} {:>10} {:>8}", "", "skep", peer_name, "ratio");
    for (name, values) in ours {
        let mine = median(values);
        match theirs.get(name).map(|v| median(v)) {
            Some(peer) => println!("{name:<46} {mine:>10.3} {peer:>10.3} {:>8.2}", mine / peer),
            None => println!("{name:<46} {mine:>10.3}"),
        }
    }
}
