//! Defines the command line of `skep`. `skep daemon` accepts dockerd's flags, so a systemd unit or a test harness that
//! was written for dockerd can start skep with the same flags.

#[cfg(test)]
mod documented;
mod lab;
#[cfg(test)]
mod released;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use skep_cli::Format;
use skep_model::nodes::kernel::DisabledFeatures;

use crate::options::OptionFlags;
pub(crate) use lab::LabCommand;

#[derive(Parser)]
#[command(
    name = "skep",
    version,
    about = "Run Compose projects on your own servers: Docker Swarm in one binary, for the stock docker CLI",
    arg_required_else_help = true
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run this host's daemon; it accepts dockerd's flags and daemon.json
    Daemon(Box<DaemonFlags>),
    /// Run several hosts on this machine, joined to one swarm
    #[command(subcommand)]
    Lab(LabCommand),
    #[command(flatten)]
    Client(skep_cli::Command),
    /// Check the swarm's hosts, the network between them, and what it exposes; on a host, also without a daemon
    Doctor {
        #[command(flatten)]
        format: Format,
        /// Check only this host, with this directory of images and containers, which need not exist yet
        #[arg(long, value_name = "DIR", conflicts_with_all = ["swarm", "host"])]
        data_root: Option<PathBuf>,
        #[command(flatten)]
        of_swarm: skep_cli::SwarmDoctor,
    },
    /// Stop this host's containers and remove skep's networks, firewall rules and mounts, before uninstalling skep
    ///
    /// Images, volumes and the swarm's state stay on disk. Stop the daemon first, and pass the flags that it was
    /// started with.
    Teardown(Box<DaemonFlags>),
    /// Copy dockerd's images, volumes, networks and stopped containers into skep
    ///
    /// Stop dockerd and start skep first. dockerd's files stay unchanged, so the disk needs room for a copy. Objects
    /// that skep already has are skipped.
    Adopt(AdoptFlags),
    /// Print a completion script for a shell
    Completion { shell: clap_complete::Shell },
    /// Write the manual pages to a directory, for packages
    #[command(hide = true)]
    Manual { folder: PathBuf },
    /// Print this program's version and state format, for the daemon that it is to replace
    #[command(hide = true)]
    BuildInfo,
    /// Install a new program and watch its daemon start; started by the daemon
    #[command(hide = true)]
    UpgradeGuard { job: PathBuf },
    /// Carry out the requests of `skep setup` and `skep takeover`, which start it by SSH
    #[command(hide = true)]
    Provision {
        /// Be a daemon that leaves nothing behind
        #[arg(long)]
        rehearse: bool,
    },
    /// Run as pid 1 of a lab host; started by `skep lab`
    #[command(hide = true)]
    LabHost { spec: String },
    /// Measure containers inside the engine, for `cargo xtask bench`
    #[command(hide = true)]
    BenchEngine {
        /// Tar archive of a root file system with /bin/true
        #[arg(long)]
        image_tar: PathBuf,
        #[arg(long, default_value_t = 50)]
        rounds: usize,
    },
    /// Run many workers without containers in one process, for `cargo xtask bench scale`
    #[command(hide = true)]
    BenchWorkers(crate::bench_workers::Flags),
    /// Measure the network side of a host, for `cargo xtask bench network`
    #[command(hide = true, subcommand)]
    BenchNetwork(BenchNetworkCommand),
    /// Run the HTTP server of the image skep/whoami
    #[command(hide = true)]
    Whoami(WhoamiFlags),
}

#[derive(Subcommand)]
pub(crate) enum BenchNetworkCommand {
    /// Apply a thousand services, then change one backend
    Services,
    /// Replace backends under load
    Swaps {
        #[arg(long, default_value_t = 12_000)]
        count: usize,
        /// Connect through the published port instead of the VIP
        #[arg(long)]
        mesh: bool,
    },
    /// Wait until this network namespace resolves a name to this many addresses (0: at least one) and to none of the
    /// excluded ones, and print the time
    Await {
        name: String,
        count: usize,
        #[arg(long)]
        without: Vec<std::net::Ipv4Addr>,
    },
}

#[derive(Args, Clone, Debug)]
pub(crate) struct WhoamiFlags {
    /// Port to listen on
    #[arg(long, env = "WHOAMI_PORT_NUMBER", default_value_t = 80)]
    pub(crate) port: u16,
    /// Text of the line `Name:`
    #[arg(long, env = "WHOAMI_NAME")]
    pub(crate) name: Option<String>,
    /// Look up this name and end, for `skep setup`
    #[arg(long, value_name = "NAME", hide = true)]
    pub(crate) look_up: Option<String>,
}

/// dockerd's flags and skep's own.
#[derive(Args, Clone, Debug)]
pub(crate) struct DaemonFlags {
    #[command(flatten)]
    pub(crate) options: OptionFlags,
    /// Kernel features to switch off, to test the fallbacks for older kernels: "all", or names separated by commas
    #[arg(long, env = "SKEP_KERNEL_WITHOUT", value_name = "LIST", default_value = "", hide = true)]
    pub(crate) kernel_without: DisabledFeatures,
}

#[derive(Debug, clap::Args, Default)]
pub(crate) struct AdoptFlags {
    /// Data root of dockerd
    #[arg(long, default_value = "/var/lib/docker", value_name = "DIRECTORY")]
    pub(crate) from: PathBuf,
    /// Root of the containerd that holds dockerd's images [default: dockerd's own, or else /var/lib/containerd]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) containerd_root: Option<PathBuf>,
    /// Copy these volumes of a swarm's host: they were last used here, so no other host has newer data
    #[arg(long, value_name = "VOLUME", value_delimiter = ',')]
    pub(crate) current: Vec<String>,
    /// Replace the files that skep has in these volumes, and keep them as VOLUME-replaced
    #[arg(long = "give-up", alias = "replace", value_name = "VOLUME", value_delimiter = ',')]
    pub(crate) replace: Vec<String>,
    /// Leave out these objects, such as volume/data, container/db, network/front or image/app:1
    #[arg(long, value_name = "KIND/NAME", value_delimiter = ',')]
    pub(crate) skip: Vec<String>,
    /// List what would be copied, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Socket of the skep daemon on this host
    #[arg(short = 'H', long, env = "DOCKER_HOST", default_value = "unix:///var/run/docker.sock")]
    pub(crate) host: String,
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_definition_of_the_command_line_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_first_help_page_has_about_twenty_commands_and_each_has_an_example() {
        let help = |line: &str| {
            let mut arguments = Vec::from_iter(line.split(' ').map(Into::into));
            skep_cli::entry::parse::<Cli>(&mut arguments).err().unwrap().to_string()
        };
        let listed = |page: &str| {
            let entries = page.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
            Vec::from_iter(entries.filter(|name| !name.is_empty()).map(str::to_owned))
        };
        let (daily, all) = (listed(&help("skep --help")), listed(&help("skep help --all")));
        assert!((18..=22).contains(&daily.len()), "{daily:?}");
        for name in &daily {
            assert!(help(&format!("skep {name} -h")).contains(&format!("Examples:\n  skep {name}")), "{name}");
        }
        let program = Cli::command();
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        assert_eq!(BTreeSet::from_iter(visible.map(|it| it.get_name().to_owned())), BTreeSet::from_iter(all));
    }

    #[test]
    fn a_visible_flag_has_the_same_letter_everywhere_and_a_letter_has_one_meaning() {
        /// Letters to which Docker and Compose give two meanings, or which `login` and `kubeconfig` have from them.
        const SHARED_LETTERS: [char; 5] = ['a', 'f', 'n', 't', 'u'];
        let (mut letters, mut meanings) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeMap::<_, BTreeSet<_>>::new());
        let program = Cli::command();
        // These two have the flags of dockerd.
        let is_own = |command: &&clap::Command| !["daemon", "teardown"].contains(&command.get_name());
        let mut commands = Vec::from_iter(program.get_subcommands().filter(is_own));
        while let Some(command) = commands.pop() {
            if command.is_hide_set() {
                continue;
            }
            commands.extend(command.get_subcommands());
            for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
                let Some((letter, name)) = flag.get_short().zip(flag.get_long()) else { continue };
                letters.entry(name).or_default().insert(letter);
                meanings.entry(letter).or_default().insert(name);
            }
        }
        letters.retain(|_, letters| letters.len() > 1);
        meanings.retain(|letter, names| names.len() > 1 && !SHARED_LETTERS.contains(letter));
        assert!(letters.is_empty() && meanings.is_empty(), "{letters:?} {meanings:?}");
    }

    #[test]
    fn a_deploy_is_refused_if_it_would_ignore_a_flag() {
        let is_valid = |line: &str| Cli::try_parse_from(["skep"].into_iter().chain(line.split(' '))).is_ok();
        for line in [
            "deploy",
            "stack deploy -f a.yaml -f b.yaml --profile debug --monitor 0s -d -H ssh://manager",
            "deploy --git https://git.example.invalid/shop#main -p shop --watch --interval 5m --env-file prod.env",
            "deploy --unwatch -p shop",
            "stack plan --build --pull --format json",
            "stack rollback shop 3 --dry-run",
            "stack logs shop web db -f",
        ] {
            assert!(is_valid(line), "{line}");
        }
        for line in [
            "deploy --git https://git.example.invalid/shop",
            "deploy --git https://git.example.invalid/shop -p shop -f a.yaml",
            "deploy --git https://git.example.invalid/shop -p shop --interval 5m",
            "deploy --git https://git.example.invalid/shop -p shop --watch --unwatch",
            "deploy --watch",
            "deploy --monitor 5",
            "deploy --quiet --progress tty",
            "stack plan --build --no-build",
            "stack rollback shop 0",
        ] {
            assert!(!is_valid(line), "{line}");
        }
    }

    #[test]
    fn a_backup_or_restore_is_refused_if_it_is_ambiguous_or_would_ignore_a_flag() {
        let is_valid = |line: &str| Cli::try_parse_from(["skep"].into_iter().chain(line.split(' '))).is_ok();
        for line in [
            "volume backup data log -d",
            "volume restore data --snapshot 4f2a --as monday --node node2 -f",
            "volume promote data",
            "backup-target set --virtual-host s3:https://s3.example.invalid/backups",
            "swarm restore file --passphrase-file passphrase --force",
            "swarm restore --from /backups --recovery-key-file key --snapshot 4f2a --force",
        ] {
            assert!(is_valid(line), "{line}");
        }
        for line in [
            "volume backup data --all",
            "volume restore --force",
            "volume restore data --as=",
            "volume restore --stack shop --as monday",
            "volume snapshots data --stack shop",
            "swarm restore",
            "swarm restore --from /backups",
            "swarm restore file --region eu-1",
            "swarm restore file --snapshot 4f2a",
            "swarm restore --from /backups --recovery-key-file key --passphrase-file passphrase",
        ] {
            assert!(!is_valid(line), "{line}");
        }
    }
}
