//! The command-line arguments of `skep lab`, which runs a test cluster of several hosts on one machine.

use clap::{Args, Subcommand};
use skep_cli::Format;
use skep_lab::{DiskType, RouterKind, RouterOptions};

/// The hosts of a lab are named node1, node2…
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum LabCommand {
    /// Create hosts, start a daemon on each, and join them to one swarm
    Up {
        /// Number of managers
        #[arg(long, default_value_t = 1)]
        managers: u8,
        /// Number of workers
        #[arg(long, default_value_t = 2)]
        workers: u8,
        #[command(flatten)]
        which: LabName,
        /// Give every host a disk of its own of this size (64M, 1G) for its data; it can fill up
        #[arg(long, value_name = "SIZE", value_parser = size)]
        disk: Option<u64>,
        /// File system of the disks: tmpfs (default), or ext4, which loses unsynced data when its host is killed
        #[arg(long, value_name = "TYPE", value_parser = disk_type, requires = "disk")]
        disk_type: Option<DiskType>,
        /// Put a host behind one-to-one NAT, as in a cloud: its address is on none of its interfaces (repeatable)
        #[arg(long, value_name = "NODE", value_delimiter = ',')]
        nat: Vec<String>,
        /// Put workers behind one home router. KIND is home (default), random (it changes ports) or no-udp (repeatable)
        #[arg(long, value_name = "NODE[+NODE][:KIND]", value_delimiter = ',', value_parser = router)]
        router: Vec<RouterOptions>,
        /// Start the daemons without forming a swarm
        #[arg(long)]
        no_swarm: bool,
        /// Give the hosts no connection to the outside, and leave this machine's firewall and IP forwarding alone
        #[arg(long)]
        isolated: bool,
        /// Program to run on the hosts instead of skep, such as `dockerd` for a comparison
        #[arg(long, value_name = "PROGRAM")]
        daemon: Option<String>,
        /// Arguments for every daemon, after `--`
        #[arg(last = true)]
        daemon_args: Vec<String>,
    },
    /// List the hosts of a lab
    Ls {
        #[command(flatten)]
        which: LabName,
        /// List the hosts of all labs
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        format: Format,
    },
    /// Run a command on a host (default: a shell)
    Exec {
        #[command(flatten)]
        which: LabName,
        node: String,
        #[arg(last = true)]
        command: Vec<String>,
    },
    /// Copy images to every host, from this machine's Docker or from files of `docker save`
    Load {
        #[command(flatten)]
        which: LabName,
        #[arg(required = true, value_name = "IMAGE|FILE")]
        images: Vec<String>,
    },
    /// Kill whole hosts, as a power failure does
    Kill {
        #[command(flatten)]
        which: LabName,
        #[arg(required = true)]
        nodes: Vec<String>,
    },
    /// Start killed hosts again, with their old disks
    Start {
        #[command(flatten)]
        which: LabName,
        #[arg(required = true)]
        nodes: Vec<String>,
    },
    /// Stop the daemons of hosts with SIGTERM and start them again; their containers go on running
    Restart {
        #[command(flatten)]
        which: LabName,
        #[arg(required = true)]
        nodes: Vec<String>,
    },
    /// Cut hosts off from all others (they still reach each other)
    Partition {
        #[command(flatten)]
        which: LabName,
        #[arg(required = true)]
        nodes: Vec<String>,
    },
    /// Drop packets to and from a host (0 ends it; 100 in one direction is a one-way partition)
    Loss {
        #[command(flatten)]
        which: LabName,
        node: String,
        /// Percentage of packets to drop, at random
        #[arg(value_parser = clap::value_parser!(u8).range(0..=100))]
        percent: u8,
        /// Drop only packets to the host
        #[arg(long, conflicts_with = "from")]
        to: bool,
        /// Drop only packets from the host
        #[arg(long)]
        from: bool,
    },
    /// Stop the daemons of hosts with SIGSTOP; their containers go on running
    Pause {
        #[command(flatten)]
        which: LabName,
        #[arg(required = true)]
        nodes: Vec<String>,
    },
    /// Let paused daemons continue
    Resume {
        #[command(flatten)]
        which: LabName,
        #[arg(required = true)]
        nodes: Vec<String>,
    },
    /// Give a host's router another address; it forgets all connections
    Readdress {
        #[command(flatten)]
        which: LabName,
        node: String,
    },
    /// End all partitions and packet loss
    Heal {
        #[command(flatten)]
        which: LabName,
    },
    /// Remove a lab with everything on it
    Down {
        #[command(flatten)]
        which: LabName,
    },
}

fn router(text: &str) -> Result<RouterOptions, String> {
    let (hosts, kind) = text.split_once(':').unwrap_or((text, "home"));
    let kind = match kind {
        "home" => RouterKind::Home,
        "random" => RouterKind::Random,
        "no-udp" => RouterKind::NoUdp,
        _ => return Err("use home, random or no-udp as the kind".to_owned()),
    };
    Ok(RouterOptions { kind, hosts: hosts.split('+').map(str::to_owned).collect() })
}

fn disk_type(text: &str) -> Result<DiskType, String> {
    match text {
        "tmpfs" => Ok(DiskType::Tmpfs),
        "ext4" => Ok(DiskType::Ext4),
        _ => Err("use tmpfs or ext4".to_owned()),
    }
}

/// Parses a size in bytes, with K, M or G for binary multiples.
fn size(text: &str) -> Result<u64, String> {
    let (number, shift) = match text.as_bytes().last().map(u8::to_ascii_uppercase) {
        Some(b'K') => (&text[..text.len() - 1], 10),
        Some(b'M') => (&text[..text.len() - 1], 20),
        Some(b'G') => (&text[..text.len() - 1], 30),
        _ => (text, 0),
    };
    let bytes = number.parse::<u64>().ok().and_then(|n| n.checked_mul(1 << shift)).filter(|n| *n > 0);
    bytes.ok_or_else(|| "use a number of bytes, or one with K, M or G".to_owned())
}

#[derive(Args, Clone, Debug)]
pub(crate) struct LabName {
    /// Name of the lab
    #[arg(long, default_value = "lab", global = true)]
    pub(crate) name: String,
}
