//! Starts many simulated workers on one host of a test cluster, for benchmarks of large swarms. These workers (`skep
//! bench-workers`) run no containers.

use std::net::Ipv4Addr;

use anyhow::Context;

use super::lab::Lab;

/// Each worker has up to five open files.
const WORKERS_PER_PROCESS: u32 = 2500;

/// The workers on one lab host. They have the addresses of a /16.
pub(super) struct Crowd {
    pub(super) host: usize,
    pub(super) subnet: Ipv4Addr,
}

impl Crowd {
    /// Takes the lab host out of the swarm, and gives the first `members` hosts a route to its workers.
    pub(super) fn prepare(&self, lab: &Lab, members: usize) -> anyhow::Result<()> {
        let (host, subnet) = (&lab.hosts[self.host], self.subnet);
        lab.run_on(self.host, &format!("docker swarm leave; ip route add local {subnet}/16 dev lo"))?;
        lab.run_on(0, &format!("docker node rm --force {}", host.name))?;
        (0..members)
            .try_for_each(|member| lab.run_on(member, &format!("ip route add {subnet}/16 via {}", host.address)))
    }

    /// The processes end with their lab host. Their files are in memory, since each worker would have its own disk.
    pub(super) fn start(&self, lab: &Lab, workers: u32) -> anyhow::Result<()> {
        let swarm = lab.api(0)?.call("GET", "/swarm", None)?;
        let token = swarm["JoinTokens"]["Worker"].as_str().context("the swarm has no join token")?;
        let (skep, manager) = (lab.skep.display(), &lab.hosts[0].address);
        lab.run_on(self.host, "mount -t tmpfs workers /mnt")?;
        for begun in (0..workers).step_by(WORKERS_PER_PROCESS as usize) {
            let first = Ipv4Addr::from_bits(self.subnet.to_bits() + 1 + begun);
            let count = WORKERS_PER_PROCESS.min(workers - begun);
            let flags = format!("--manager {manager} --token {token} --first {first} --count {count} --folder /mnt");
            lab.run_on(self.host, &format!("'{skep}' bench-workers {flags} </dev/null >>/mnt/log 2>&1 &"))?;
        }
        Ok(())
    }
}
