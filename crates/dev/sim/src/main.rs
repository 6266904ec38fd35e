//! The simulator's command line, `cargo xtask sim`. It runs many seeds on all cores, or runs one seed and can print
//! every event.

use std::io::Write;
use std::panic::catch_unwind;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use skep_sim::{
    LogKind, Options, Outcome, Tally, run, run_automation, run_large, run_replication, run_stacks, run_workloads,
};

#[derive(Parser)]
#[command(name = "cargo xtask sim", about = "Run the control plane through simulated bad days")]
struct Arguments {
    /// Number of seeds to run
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Run only this seed
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// Print everything that happens (with --seed)
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Play only this script (tests/golden), and print it with the events that follow
    #[arg(long, conflicts_with_all = ["seeds", "from", "seed"])]
    play: Option<std::path::PathBuf>,
    /// Use a model of the log instead of the real consensus: many more seeds in the same time
    #[arg(long)]
    model: bool,
    /// Deploy, roll back and edit a stack, instead of the usual requests
    #[arg(long, conflicts_with = "play")]
    stacks: bool,
    /// Switch every kind of automation on and change load, images and labels, instead of the usual requests
    #[arg(long, conflicts_with_all = ["play", "stacks"])]
    automation: bool,
    /// Roll out, scale and delete Kubernetes workloads, instead of the usual requests
    #[arg(long, conflicts_with_all = ["play", "stacks", "automation"])]
    workloads: bool,
    /// Add so many dead nodes that the rules of a large swarm apply
    #[arg(long, conflicts_with_all = ["play", "stacks", "automation", "workloads"])]
    large: bool,
    /// Convert, grow and move replicated volumes, and break their links and disks, instead of the usual requests
    #[arg(long, conflicts_with_all = ["play", "stacks", "automation", "workloads", "large"])]
    replication: bool,
}

impl Arguments {
    fn run(&self, seed: u64) -> Outcome {
        let log = if self.model { LogKind::Model } else { LogKind::Consensus };
        let options = Options { seed, log, trace: self.trace };
        if self.stacks {
            run_stacks(options)
        } else if self.automation {
            run_automation(options)
        } else if self.workloads {
            run_workloads(options)
        } else if self.replication {
            run_replication(options)
        } else if self.large {
            run_large(options)
        } else {
            run(options)
        }
    }

    fn replay(&self, seed: u64) -> String {
        let stacks = if self.stacks { " --stacks" } else { "" };
        let automation = if self.automation { " --automation" } else { "" };
        let workloads = if self.workloads { " --workloads" } else { "" };
        let replication = if self.replication { " --replication" } else { "" };
        let large = if self.large { " --large" } else { "" };
        let model = if self.model { " --model" } else { "" };
        format!("cargo xtask sim{stacks}{automation}{workloads}{large}{replication} --seed {seed} --trace{model}")
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(script) = &arguments.play {
        return play(script);
    }
    match arguments.seed {
        Some(seed) => one(&arguments.run(seed)),
        None => many(&arguments),
    }
}

fn play(script: &std::path::Path) -> ExitCode {
    let text = std::fs::read_to_string(script).map_err(|error| error.to_string());
    match text.and_then(|text| skep_sim::play(&text)) {
        Ok(story) => {
            print!("{story}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("{}: {why}", script.display());
            ExitCode::FAILURE
        }
    }
}

fn one(outcome: &Outcome) -> ExitCode {
    let mut out = std::io::stdout().lock();
    for line in &outcome.trace {
        // The reader may have closed the pipe.
        if writeln!(out, "{line}").is_err() {
            break;
        }
    }
    let Outcome { seed, hash, entries, acknowledged, simulated, .. } = outcome;
    println!(
        "seed {seed}: {:.1} s simulated, {entries} log entries, {acknowledged} acknowledged requests, trace {hash:016x}",
        simulated.as_secs_f64()
    );
    match &outcome.violation {
        None => ExitCode::SUCCESS,
        Some(violation) => {
            println!("seed {seed} FAILED: {violation}");
            ExitCode::FAILURE
        }
    }
}

#[derive(Default)]
struct Total {
    done: u64,
    entries: u64,
    acknowledged: u64,
    tally: Tally,
    simulated: Duration,
    failed: Vec<u64>,
}

fn many(arguments: &Arguments) -> ExitCode {
    let Arguments { from, seeds, .. } = *arguments;
    let (next, total, began) = (AtomicU64::new(from), Mutex::new(Total::default()), Instant::now());
    let end = from.saturating_add(seeds);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        return;
                    }
                    let outcome = catch_unwind(|| arguments.run(seed));
                    note(&total, arguments, seed, outcome.ok(), began);
                }
            });
        }
    });
    let total = total.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    let Total { done, entries, acknowledged, tally, simulated, mut failed } = total;
    let (hours, took) = (simulated.as_secs_f64() / 3600.0, began.elapsed().as_secs_f64());
    println!(
        "{done} seeds from {from} in {took:.0} s: {hours:.1} simulated hours, {entries} log entries, \
         {acknowledged} acknowledged requests"
    );
    let Tally { moves, snapshots, restores, failovers } = tally;
    println!("volumes: {moves} moves, {snapshots} snapshots, {restores} restores, {failovers} automatic promotions");
    failed.sort_unstable();
    if failed.is_empty() {
        println!("every invariant held");
        return ExitCode::SUCCESS;
    }
    println!("{} seeds failed: {failed:?}", failed.len());
    ExitCode::FAILURE
}

/// Adds the outcome of a seed. `None` means that it panicked, which was printed already.
fn note(total: &Mutex<Total>, arguments: &Arguments, seed: u64, outcome: Option<Outcome>, began: Instant) {
    let mut total = total.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    total.done += 1;
    let violation = match outcome {
        None => Some("it panicked".to_owned()),
        Some(outcome) => {
            total.entries += outcome.entries;
            total.acknowledged += outcome.acknowledged;
            total.tally += outcome.tally;
            total.simulated += outcome.simulated;
            outcome.violation
        }
    };
    if let Some(violation) = violation {
        println!("seed {seed} FAILED: {violation}\n  replay: {}", arguments.replay(seed));
        total.failed.push(seed);
    }
    if total.done.is_multiple_of(500) {
        let took = began.elapsed().as_secs();
        eprintln!("{} of {} seeds after {took} s, {} failed", total.done, arguments.seeds, total.failed.len());
    }
}
