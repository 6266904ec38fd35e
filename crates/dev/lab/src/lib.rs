//! Test clusters on one machine, called *labs*. Each host of a lab is made of Linux namespaces, much as kind and k3d
//! make the nodes of a Kubernetes cluster.
//!
//! A host has a network, mount, UTS and PID namespace, and its own `/run`, hostname, state folder and cgroup parent.
//! All hosts and this machine are connected to one switch. Killing a host kills its PID namespace: every process on the
//! host ends at once, as in a power failure. The host's disk (the state folder) remains. A host can be behind
//! one-to-one NAT, and workers can be behind a simulated home router.
//!
//! This crate decides what a host consists of and how a host is named. The crate must know only that a host runs "a
//! daemon with a Docker socket". So it forms a swarm through the same API that users have.
//!
//! Read first: [`Lab`], then [`host`] (the forked process) and `wire` (the switch).

pub mod host;

mod cgroup;
mod disk;
mod machine;
mod router;
mod state;
mod sys;
mod uplink;
mod wire;

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub use host::own_program;
pub use machine::{HostInfo, HostState, Lab, RouterOptions, UpOptions};
pub use state::{DiskType, Loss, Role, RouterKind};

/// Default folder for the state of labs.
pub const DEFAULT_ROOT: &str = "/var/lib/skep-lab";

/// Errors of a lab, as shown to its user.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    #[error("no lab named {0:?}: create it with `skep lab up --name {0}`, or list all labs with `skep lab ls --all`")]
    NoLab(String),
    #[error("lab {0:?} exists already: remove it with `skep lab down --name {0}`")]
    Exists(String),
    #[error("no host named {node:?} in lab {lab:?}: use one of {hosts}")]
    NoHost { lab: String, node: String, hosts: String },
    #[error("host {0} is not running: start it with `skep lab start {0}`")]
    NotRunning(String),
    #[error("host {0} is running already")]
    Running(String),
    #[error("invalid lab name {0:?}: use 1 to 20 of the characters a-z, 0-9 and -")]
    Name(String),
    #[error("`skep lab` must run as root, because it creates namespaces and network interfaces")]
    NotRoot,
    #[error("invalid size of a lab: use 1 to 7 managers and at most 200 hosts")]
    Size,
    #[error("all subnets for labs (10.91.x.0/24) are in use: remove a lab with `skep lab down`")]
    NoSubnet,
    #[error("{what} {path}")]
    File { what: &'static str, path: PathBuf, source: io::Error },
    #[error("{what}")]
    Io { what: String, source: io::Error },
    #[error("{what}")]
    Netlink { what: String, source: rtnetlink::Error },
    #[error("{what}")]
    Nft { what: String, source: skep_net::nft::NftError },
    #[error("the daemon of host {0} is not running")]
    NoDaemonProcess(String),
    #[error("the daemon of host {node} did not stop within {seconds} s: see its log ({log}), or kill the host")]
    NotStopped { node: String, seconds: u64, log: PathBuf },
    #[error("the disk at {0} is still in use: end the programs of this machine that have files open on it")]
    DiskBusy(PathBuf),
    #[error("host {0} cannot be behind this router: name only workers, each once, and none that has --nat")]
    NotForRouter(String),
    #[error("host {0} is behind no router: create the lab with `--router {0}`")]
    NoRouter(String),
    #[error("host {node} shares the link of {first}: name {first}, which stands for all hosts behind their router")]
    SharedLink { node: String, first: String },
    #[error("the lab has no free address for a router: create it with fewer routers")]
    NoAddress,
    #[error("invalid packet loss {0}%: use 0 to 100")]
    Percent(u8),
    #[error("the daemon of {node} did not answer within {seconds} s; its log ({log}) ends with:\n{tail}")]
    NoDaemon { node: String, seconds: u64, log: PathBuf, tail: String },
    #[error("{node}: {call}: {message}")]
    Api { node: String, call: String, message: String },
    #[error("cannot read the state of lab {name} ({path}): {reason}")]
    State { name: String, path: PathBuf, reason: String },
}

pub type Result<T, E = LabError> = std::result::Result<T, E>;

fn file<'a>(what: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> LabError + 'a {
    move |source| LabError::File { what, path: path.to_owned(), source }
}

/// Polls `done` until it is true. Returns false if it is not within `limit`.
fn within(limit: Duration, mut done: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    while !done() {
        if Instant::now() > deadline {
            return false;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    true
}
