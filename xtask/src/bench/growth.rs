//! Soak test that looks for resource leaks: an application runs under load, with a build, a deploy, a backup and a
//! fault every minute.
//!
//! No fault restarts a daemon, since that would hide its leaks.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use skep_e2e::kept;
use skep_e2e::load::Load;

use super::lab::Lab;
use super::{Figures, ImageTar};

const ROUND: Duration = Duration::from_mins(1);
const OUTAGE: Duration = Duration::from_secs(12);
const CLIENTS: usize = 4;
const CLIENT_PAUSE: Duration = Duration::from_millis(40);

/// Each count is reported as its median in the third and in the last quarter of the run.
pub(super) fn measure(skep: &Path, busybox: &ImageTar, minutes: u64, out: &mut Figures) -> anyhow::Result<()> {
    let folder = tempfile::tempdir_in("/var/tmp")?;
    let backups = tempfile::tempdir_in("/var/tmp")?;
    let lab = Lab::up(skep, "growth", None, 1, 2)?;
    let run = |script: &str| lab.shell(folder.path(), &format!("skep='{}'\n{script}", skep.display()));
    std::fs::write(folder.path().join("compose.yaml"), include_str!("growth/compose.yaml"))?;
    run(&format!("docker import {} busybox", busybox.0.display()))?;
    run(&format!("$skep backup-target set {}", backups.path().display()))?;
    let addresses = lab.hosts.iter().map(|host| format!("{}:80", host.address).parse());
    let load = Load::start(CLIENTS, CLIENT_PAUSE, &addresses.collect::<Result<Vec<SocketAddr>, _>>()?, kept::get);
    for round in 0..minutes {
        let begun = Instant::now();
        run(&format!("ROUND={round} $skep deploy -p app --monitor 1s; $skep volume backup --quiet --all"))?;
        inflict(&lab, round)?;
        std::thread::sleep(ROUND.saturating_sub(begun.elapsed()));
        let answered = load.take().into_iter().flatten().count();
        anyhow::ensure!(answered > 0, "no request was answered in minute {round}");
        let quarter = round * 4 / minutes + 1;
        for host in &lab.hosts {
            let census = lab.run("exec", &[&host.name, "--", "sh", "-c", include_str!("growth/census.sh")])?;
            eprintln!("minute {round}, {}: {}", host.name, census.trim().replace('\n', ", "));
            for (name, count) in census.lines().filter_map(|line| line.split_once(' ')).filter(|_| quarter > 2) {
                out.entry(format!("growth_{}_{name}_quarter_{quarter}", host.name)).or_default().push(count.parse()?);
            }
        }
    }
    Ok(())
}

fn inflict(lab: &Lab, round: u64) -> anyhow::Result<()> {
    let worker = if round.is_multiple_of(2) { "node2" } else { "node3" };
    let (fault, cure, cured) = match round % 3 {
        0 => ("partition", "heal", None),
        1 => ("pause", "resume", Some(worker)),
        _ => return lab.run("exec", &[worker, "--", "sh", "-c", "docker ps -q | xargs -r docker kill"]).map(drop),
    };
    lab.run(fault, &[worker])?;
    std::thread::sleep(OUTAGE);
    lab.run(cure, cured.as_slice()).map(drop)
}
