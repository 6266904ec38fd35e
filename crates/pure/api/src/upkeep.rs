//! JSON bodies for host maintenance: draining a node, measuring its disk and upgrading hosts. Every digest here is a
//! SHA-256 in hex.

use serde::{Deserialize, Serialize};

/// Size limit of the file of an upgrade, and of the program in it.
pub const MAX_PROGRAM_BYTES: u64 = 1 << 30;
/// Longest time that a new daemon may be given to come up.
pub const MAX_INSTALL_SECONDS: u64 = 3600;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DrainProgress {
    /// True if the node's availability is `drain`.
    pub draining: bool,
    /// Empty once the node's tasks and data are elsewhere.
    pub remaining: Vec<Remainder>,
    /// Ids of the services of the remaining tasks. Name them in the next request.
    pub services: Vec<String>,
}

/// A task or volume that has not arrived on another node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Remainder {
    /// Such as `task db.1` or `volume data`.
    pub name: String,
    /// Its progress, or the reason why it is stuck.
    pub state: String,
    /// True if waiting is unlikely to help.
    pub stuck: bool,
    pub done_bytes: u64,
    /// Zero unless a volume is being copied.
    pub total_bytes: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpgradePlan {
    /// In the order of an upgrade.
    pub hosts: Vec<UpgradeHost>,
    /// State format that a new program must read.
    pub state_format: u8,
    /// Reasons in the nodes for which no daemon should be restarted now.
    pub node_problems: Vec<String>,
    /// Such reasons in services and their volumes.
    pub service_problems: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpgradeHost {
    #[serde(rename = "ID")]
    pub id: String,
    pub hostname: String,
    /// `worker`, `follower` or `leader`.
    pub role: String,
    pub version: String,
}

impl UpgradeHost {
    /// Returns the role in Docker's word, where the API has that of Raft.
    pub fn shown_role(&self) -> &str {
        if self.role == "follower" { "manager" } else { &self.role }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RunningProgram {
    pub digest: String,
    /// Changes with each restart of the daemon.
    pub started_at: String,
    /// True while a program is being received, checked or installed.
    pub busy: bool,
    /// `deb` or `rpm` if such a package seems to have installed it; otherwise empty.
    pub package: String,
    /// The reason if the last installation failed.
    pub failure: String,
}

/// A program that a host has checked and can install.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StagedProgram {
    pub version: String,
    /// Digest of the program itself, not of its package.
    pub digest: String,
    /// Such as `replace /usr/local/bin/skep`.
    pub method: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
pub struct InstallRequest {
    /// Digest of the staged program.
    pub digest: String,
    /// The host goes back to its old program unless the new daemon is in the swarm within this time: 1 to 3600.
    pub timeout_seconds: u64,
}

/// What fills the disk of a host's data root.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DiskUse {
    pub data_root: String,
    pub used_bytes: u64,
    pub free_bytes: u64,
    /// Both numbers of inodes are 0 on a file system without a limit.
    pub used_inodes: u64,
    pub free_inodes: u64,
    /// The largest comes first.
    pub items: Vec<DiskItem>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DiskItem {
    pub kind: DiskItemKind,
    /// Name of the volume or container, for the kinds that have one.
    pub name: String,
    pub bytes: u64,
    pub inodes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskItemKind {
    Volume,
    /// A volume's copies that are set aside.
    SetAside,
    Standby,
    /// What a container has written outside its volumes.
    Container,
    Log,
    /// The logs of removed tasks.
    PastLogs,
    Images,
    BuildCache,
    /// All that is on the same disk, but not in the data root.
    Outside,
    #[default]
    State,
}
