//! `skep swarm`: commands that `docker swarm` lacks.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Subcommand)]
pub(crate) enum SwarmCommand {
    /// Manage join tokens that expire or have limited uses
    #[command(subcommand)]
    JoinToken(JoinTokenCommand),
    #[command(flatten)]
    Backup(BackupCommand),
}

#[derive(Subcommand)]
pub(crate) enum JoinTokenCommand {
    /// Create a token for `docker swarm join`; it is shown only once
    Create {
        /// Role of the hosts that join with it
        #[arg(long, value_parser = ["worker", "manager"])]
        role: String,
        /// Time until it expires, such as 90s, 30m, 1h or 7d [default: never]
        #[arg(long, value_parser = seconds)]
        ttl: Option<u64>,
        /// Number of hosts that may join with it [default: unlimited]
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
        uses: Option<u32>,
        /// Print only the token
        #[arg(short, long)]
        quiet: bool,
    },
    /// List these tokens, including expired and used-up ones
    Ls,
    /// Remove tokens, so that no host can join with them any more
    Rm {
        #[arg(required = true)]
        ids: Vec<String>,
    },
}

#[derive(Subcommand)]
pub(crate) enum BackupCommand {
    /// Write the whole state of the swarm to a file, while the swarm runs
    ///
    /// The backup has the services, secrets, configs, networks, nodes, join tokens and the root certificate with its
    /// key, as of one moment. It includes every write that was acknowledged before. The file is encrypted with the
    /// passphrase, or without one with the unlock key if managers are locked (docker swarm update --autolock).
    /// Otherwise everyone who has the file can read it. Any manager can make a backup.
    Backup {
        /// File to write; `-` is standard output
        file: PathBuf,
        /// Encrypt with the passphrase in this file
        #[arg(long, value_name = "FILE")]
        passphrase_file: Option<PathBuf>,
    },
    /// Make this host the only manager of the swarm in a backup
    ///
    /// The host must be outside a swarm or, with --force, its only manager. A file that is truncated, altered or
    /// encrypted with another key is refused and changes nothing. The replaced state is kept (swarm.replaced beside
    /// swarm in the data root) until the restored swarm has a leader. Workers that know this host's address come back
    /// by themselves. Other managers must leave the swarm and join again.
    Restore {
        /// File to read; `-` is standard input
        file: PathBuf,
        #[command(flatten)]
        seal: SealArgs,
        /// Replace the swarm of which this host is the only manager
        #[arg(long)]
        force: bool,
        /// Address or interface to listen on, with a port, as for docker swarm init [default: 0.0.0.0:2377]
        #[arg(long, value_name = "ADDR")]
        listen_addr: Option<String>,
        /// Address or interface to advertise, with a port, as for docker swarm init
        #[arg(long, value_name = "ADDR")]
        advertise_addr: Option<String>,
        /// Address or interface for data path traffic, as for docker swarm init
        #[arg(long, value_name = "ADDR")]
        data_path_addr: Option<String>,
    },
}

/// Key with which a backup was encrypted.
#[derive(Args)]
pub(crate) struct SealArgs {
    /// Decrypt with the passphrase in this file
    #[arg(long, value_name = "FILE")]
    pub(crate) passphrase_file: Option<PathBuf>,
    /// Decrypt with the unlock key (SWMKEY-1-…) in this file: the swarm's key when the backup was made
    #[arg(long, value_name = "FILE", conflicts_with = "passphrase_file")]
    pub(crate) unlock_key_file: Option<PathBuf>,
}

/// Parses a duration such as `90s`, `30m`, `1h`, `7d` or `1h30m`.
fn seconds(text: &str) -> Result<u64, String> {
    let wrong = || format!("invalid duration {text:?}: use 90s, 30m, 1h, 7d or 1h30m");
    let (mut total, mut number) = (0u64, String::new());
    for letter in text.chars() {
        if letter.is_ascii_digit() {
            number.push(letter);
            continue;
        }
        let unit = match letter {
            's' => 1,
            'm' => 60,
            'h' => 3600,
            'd' => 86_400,
            _ => return Err(wrong()),
        };
        let count: u64 = number.parse().map_err(|_| wrong())?;
        total = count.checked_mul(unit).and_then(|n| total.checked_add(n)).ok_or_else(wrong)?;
        number.clear();
    }
    if total == 0 || !number.is_empty() { Err(wrong()) } else { Ok(total) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_with_several_units_are_parsed() {
        assert_eq!((seconds("90s"), seconds("1h30m"), seconds("7d")), (Ok(90), Ok(5400), Ok(604_800)));
        for bad in ["", "0s", "1", "h", "1w", "-1h", "99999999999999999999h", "1h2"] {
            assert!(seconds(bad).is_err(), "{bad}");
        }
    }
}
