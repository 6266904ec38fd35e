//! The stored state of a lab, which is a test cluster on one machine: its hosts and their addresses. Whether a host is
//! running is never stored, because the kernel can be asked.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skep_os::file::Durability;

use crate::{LabError, Result, file};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Manager,
    Worker,
}

/// File system of a host's own disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskType {
    /// In memory. It keeps everything when the host is killed.
    #[default]
    Tmpfs,
    /// On a loop device. It loses what was not synced when the host is killed.
    Ext4,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LabFile {
    pub(crate) name: String,
    /// Third octet of the lab's network, 10.91.x.0/24.
    pub(crate) subnet_index: u8,
    pub(crate) hosts: Vec<HostFile>,
    #[serde(default)]
    pub(crate) routers: Vec<RouterFile>,
    /// True if this machine routes the hosts' traffic to the outside.
    #[serde(default)]
    pub(crate) has_uplink: bool,
    /// Hosts that a partition cuts off.
    #[serde(default)]
    pub(crate) cut_off: Vec<String>,
    /// Packet loss by host.
    #[serde(default)]
    pub(crate) loss: BTreeMap<String, Loss>,
    /// Size of each host's own disk, if the hosts have one.
    #[serde(default)]
    pub(crate) disk_bytes: Option<u64>,
    /// Program and first arguments of the daemon.
    pub(crate) daemon: Vec<String>,
    /// Arguments for every daemon, after those of the lab.
    #[serde(default)]
    pub(crate) daemon_args: Vec<String>,
}

/// Packet loss of a host in percent. Each packet is lost at random.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub to_host_percent: u8,
    pub from_host_percent: u8,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HostFile {
    pub(crate) name: String,
    pub(crate) role: Role,
    /// Last octet of its address, counted from 1.
    pub(crate) number: u8,
    /// True if a router has the host's address, and translates it one to one.
    #[serde(default)]
    pub(crate) is_behind_nat: bool,
}

impl HostFile {
    /// Address on the host's own interface, if it is behind NAT. No other host has a route to it.
    pub(crate) fn private_address(&self) -> Option<Ipv4Addr> {
        self.is_behind_nat.then(|| Ipv4Addr::new(10, 92, self.number, 2))
    }

    /// Address of the NAT router on the host's side.
    pub(crate) fn router_address(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 92, self.number, 1)
    }
}

/// Behaviour of a home router.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouterKind {
    /// It keeps source ports where it can.
    Home,
    /// It takes a random source port for each connection.
    Random,
    /// It drops all UDP.
    NoUdp,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RouterFile {
    pub(crate) kind: RouterKind,
    pub(crate) hosts: Vec<String>,
    /// Number of its first host.
    pub(crate) number: u8,
    /// Last octet of its address on the switch.
    pub(crate) outside: u8,
}

impl RouterFile {
    /// Name of its port on the switch.
    pub(crate) fn port(&self) -> String {
        format!("node{}", self.number)
    }

    pub(crate) fn inside_address(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 92, self.number, 1)
    }

    pub(crate) fn private_address(&self, host: &HostFile) -> Ipv4Addr {
        Ipv4Addr::new(10, 92, self.number, host.number)
    }
}

impl LabFile {
    /// The address from which the host's packets reach the switch.
    pub(crate) fn address(&self, host: &HostFile) -> Ipv4Addr {
        self.on_switch(self.router_of(host).map_or(host.number, |router| router.outside))
    }

    pub(crate) fn on_switch(&self, last_octet: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 91, self.subnet_index, last_octet)
    }

    pub(crate) fn router_of(&self, host: &HostFile) -> Option<&RouterFile> {
        self.routers.iter().find(|router| router.hosts.contains(&host.name))
    }

    /// Address of this machine on the switch.
    pub(crate) fn machine_address(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 91, self.subnet_index, 254)
    }

    pub(crate) fn load(root: &Path, name: &str) -> Result<Self> {
        let path = root.join(name).join("lab.json");
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Err(LabError::NoLab(name.into())),
            Err(e) => return Err(file("cannot read", &path)(e)),
        };
        serde_json::from_slice(&text).map_err(|e| LabError::State { name: name.into(), path, reason: e.to_string() })
    }

    pub(crate) fn save(&self, root: &Path) -> Result<()> {
        let folder = root.join(&self.name);
        std::fs::create_dir_all(&folder).map_err(file("cannot create", &folder))?;
        let path = folder.join("lab.json");
        let text =
            serde_json::to_vec_pretty(self).map_err(std::io::Error::other).map_err(file("cannot write", &path))?;
        skep_os::file::write(&path, &text, Durability::Renamed).map_err(file("cannot write", &path))
    }

    /// All labs under `root`, by name. One that cannot be read is skipped; commands on it show the error.
    pub(crate) fn all(root: &Path) -> Vec<Self> {
        let mut labs: Vec<Self> = std::fs::read_dir(root)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| Self::load(root, &entry.file_name().to_string_lossy()).ok())
            .collect();
        labs.sort_by(|a, b| a.name.cmp(&b.name));
        labs
    }
}

/// Waits until no other lab is creating its folder or removing `root`. Labs that start at the same time must not
/// choose the same name or subnet.
pub(crate) fn take_turn(root: &Path) -> Result<File> {
    // Not `root`, which goes with the last lab.
    let folder = root.parent().unwrap_or(root);
    std::fs::create_dir_all(folder).map_err(file("cannot make", folder))?;
    let turn = File::open(folder).map_err(file("cannot open", folder))?;
    turn.lock().map_err(file("cannot lock", folder))?;
    Ok(turn)
}

/// Folders and files of one host.
pub(crate) struct HostPaths {
    pub(crate) folder: PathBuf,
    /// Mounted at the host's `/run`.
    pub(crate) run: PathBuf,
    pub(crate) data: PathBuf,
    /// File behind the loop device, if the host has an ext4 disk.
    pub(crate) disk_image: PathBuf,
    pub(crate) log: PathBuf,
    /// Exists from `lab restart` until the host has started the new daemon.
    pub(crate) restart_request: PathBuf,
    /// File with the pid of the host's first process, in this machine's numbering.
    pub(crate) pid: PathBuf,
    pub(crate) socket: PathBuf,
}

impl HostPaths {
    pub(crate) fn new(root: &Path, lab: &str, node: &str) -> Self {
        let folder = root.join(lab).join(node);
        let run = folder.join("run");
        Self {
            data: folder.join("data"),
            disk_image: folder.join("disk.img"),
            restart_request: run.join("skep-lab-restart"),
            log: folder.join("daemon.log"),
            pid: folder.join("init.pid"),
            socket: run.join("docker.sock"),
            run,
            folder,
        }
    }
}
