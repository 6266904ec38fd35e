//! The fixture of the volume tests: a test cluster that runs services only on its two workers, and helpers that query
//! those services' volumes.

use std::ops::Deref;
use std::path::PathBuf;

use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, eventually};

pub(crate) struct Swarm(Shell);

impl Deref for Swarm {
    type Target = Shell;

    fn deref(&self) -> &Shell {
        &self.0
    }
}

impl Swarm {
    /// Starts the drained manager node1, and the workers node2 and node3. Returns `None` on dockerd.
    pub(crate) fn start(arguments: &[&str]) -> Option<Self> {
        let swarm = Self(Shell::of(Lab::up(&[&["--managers", "1", "--workers", "2"], arguments].concat()))?);
        // The size of the built-in image depends on the build, and some tests have small disks.
        (1..=3).for_each(|host| drop(swarm.lab.docker(host, "rmi --force skep/whoami")));
        swarm.lab.give_busybox();
        swarm.lab.change(1, "node update --availability drain node1");
        Some(swarm)
    }

    /// Creates a service with `volume` at `/data`. `rest` has further flags, the image and the command.
    #[track_caller]
    pub(crate) fn create(&self, name: &str, volume: &str, rest: &str) {
        let flags = format!("--name {name} --restart-delay 100ms --mount src={volume},dst=/data");
        self.sh(&format!("docker service create --detach --no-resolve-image {flags} {rest}")).ok();
    }

    /// Waits until the service's only task runs, and returns its host.
    #[track_caller]
    pub(crate) fn host_of(&self, service: &str) -> usize {
        let mut running = Vec::new();
        eventually(LATER, &format!("{service} runs"), || {
            running = self.lab.running(service);
            running.len() == 1
        });
        running[0].0.trim_start_matches("node").parse().expect("a host of the lab")
    }

    #[track_caller]
    pub(crate) fn await_on(&self, service: &str, host: usize) {
        let format = "'{{.Node}} {{.CurrentState}}'";
        let tasks = format!("docker service ps --filter desired-state=running --format {format} {service}");
        self.soon(&tasks, &format!("node{host} Running"));
    }

    /// Waits until `skep volume ls` shows the volume with this home and state.
    #[track_caller]
    pub(crate) fn await_volume(&self, volume: &str, host: usize, state: &str) {
        self.soon("skep volume ls --format '{{.Name}} {{.Home}} {{.State}}'", &format!("{volume} node{host} {state}"));
    }

    /// The directory of all volumes of a host.
    pub(crate) fn volumes(&self, host: usize) -> PathBuf {
        self.lab.data_root(host).join("volumes")
    }

    pub(crate) fn has_volume(&self, host: usize, volume: &str) -> bool {
        self.lab.docker(host, "volume ls --quiet").ok().lines().any(|name| name == volume)
    }
}

/// The worker that is not `host`.
pub(crate) fn other(host: usize) -> usize {
    5 - host
}
