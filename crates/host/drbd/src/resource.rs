//! Configures the DRBD resource of a replicated volume by running `drbdsetup`. Each resource has one device.

use std::path::Path;
use std::process::Stdio;

use skep_model::data::volume::replication::LinkOrder;

use crate::error::{Error, Result};
use crate::programs::{DRBDMETA, DRBDSETUP, MODPROBE, Queue};
use crate::{helper, loops, status};

/// Fencing is an option of the disk, and ends when that fails. This freezes a home that then loses its peer too, or
/// whose peer is behind: a write that has reached only the failed disk must not complete.
const RESOURCE_OPTIONS: &str = "--on-no-data-accessible=suspend-io";
const DISK_OPTIONS: &str = "--fencing=resource-and-stonith --on-io-error=detach";
/// A resync keeps little data in flight, and slows down to the lowest rate while the application uses the disk.
const RESYNC_OPTIONS: &str =
    "--resync-rate=50M --c-plan-ahead=10 --c-fill-target=2M --c-min-rate=20M --c-max-rate=500M";
const LINK_OPTIONS: &str = "--protocol=C --cram-hmac-alg=sha256 --max-buffers=8000";
/// Intervals are in seconds, and timeouts in tenths. A dead peer is seen after a ping's interval and its timeout.
const TIME_OPTIONS: &str = "--ping-int=1 --ping-timeout=30 --timeout=50 --connect-int=2 --socket-check-timeout=2";

pub struct Resource<'a> {
    pub(crate) name: String,
    pub(crate) minor: u32,
    pub(crate) queue: &'a Queue,
    pub(crate) helper: &'a Path,
}

impl Resource<'_> {
    fn set_up(&self, words: &str) -> Result<()> {
        self.queue.run(DRBDSETUP, words, &[]).map(drop)
    }

    /// The text has the link's secret.
    fn show(&self) -> Result<String> {
        self.queue.run(DRBDSETUP, &format!("show {}", self.name), &[])
    }

    pub(crate) fn attach(&self, data: &Path, meta: &Path) -> Result<()> {
        let Self { name, minor, .. } = self;
        if !Path::new(status::PROC_FILE).exists() {
            MODPROBE.run(["drbd"], Stdio::null())?;
        }
        helper::install(self.helper)?;
        let (data, meta) = (loops::bind(data)?, loops::bind(meta)?);
        self.queue.run(DRBDMETA, &format!("--force - v08 {} flex-external apply-al", meta.path), &[])?;
        self.set_up(&format!("new-resource {name} {RESOURCE_OPTIONS}"))?;
        self.set_up(&format!("new-minor {name} {minor} 0"))?;
        self.set_up(&format!("attach {minor} {} {} flexible {DISK_OPTIONS} {RESYNC_OPTIONS}", data.path, meta.path))
    }

    /// If both copies have changed, the one with `gives_way` is overwritten.
    pub fn connect(&self, link: &LinkOrder, gives_way: bool) -> Result<()> {
        helper::install(self.helper)?;
        self.set_up(&connect_line(&self.name, link, gives_way)).map_err(|error| match error {
            Error::Program { program, output } => {
                Error::Program { program, output: output.replace(&secret(link), "…") }
            }
            other => other,
        })
    }

    pub fn disconnect(&self) -> Result<()> {
        disconnect_line(&self.show()?).map_or(Ok(()), |line| self.set_up(&line))
    }

    pub fn promote(&self, is_forced: bool) -> Result<()> {
        self.set_up(&format!("primary {} {}", self.minor, if is_forced { "--force" } else { "" }))
    }

    pub fn demote(&self) -> Result<()> {
        self.set_up(&format!("secondary {}", self.minor))
    }

    pub fn thaw(&self) -> Result<()> {
        self.set_up(&format!("resume-io {}", self.minor))
    }

    /// Fails the frozen writes, and all later ones.
    pub fn abort(&self) -> Result<()> {
        self.set_up(&format!("detach {} --force", self.minor))?;
        self.thaw()
    }

    /// The caller has disconnected it, since this would end a link in the orderly way.
    pub fn down(&self) -> Result<()> {
        self.set_up(&format!("down {}", self.name))
    }

    pub(crate) fn lengthen_disk(&self) -> Result<()> {
        disk_in(&self.show()?).map_or(Ok(()), loops::lengthen)
    }

    /// Has no effect until a connected peer has lengthened its disk too. The new part is zero on both.
    pub fn resize(&self, is_alone: bool) -> Result<()> {
        let assumption = if is_alone { "--assume-peer-has-space" } else { "--assume-clean" };
        self.set_up(&format!("resize {} {assumption}", self.minor))
    }
}

/// The result is one word, whatever the order holds.
fn secret(link: &LinkOrder) -> String {
    link.secret.0.iter().copied().filter(u8::is_ascii_alphanumeric).map(char::from).collect()
}

fn connect_line(name: &str, link: &LinkOrder, gives_way: bool) -> String {
    let LinkOrder { own, peer, port, .. } = link;
    let discard = if gives_way { " --discard-my-data" } else { "" };
    let options = format!("{LINK_OPTIONS} {TIME_OPTIONS} --shared-secret={}{discard}", secret(link));
    format!("connect {name} ipv4:{own}:{port} ipv4:{peer}:{port} {options}")
}

/// Returns the last word of the first setting with this name, from a section's beginning on.
fn setting<'a>(shown: &'a str, section: &str, name: &str) -> Option<&'a str> {
    let mut settings = shown.split_once(section)?.1.lines().filter_map(|line| line.strip_suffix(';'));
    let found = settings.find(|line| line.split_whitespace().next() == Some(name))?;
    Some(found.split_whitespace().next_back()?.trim_matches('"'))
}

fn disk_in(shown: &str) -> Option<&str> {
    setting(shown, "_this_host", "disk")
}

fn disconnect_line(shown: &str) -> Option<String> {
    let (own, peer) = (setting(shown, "_this_host", "address")?, setting(shown, "_remote_host", "address")?);
    Some(format!("disconnect ipv4:{own} ipv4:{peer} --force"))
}

#[cfg(test)]
mod tests {
    use skep_model::containers::secret::SecretBytes;

    use super::*;

    const SHOWN: &str = "resource r0 {
    options {
    }
    net {
        timeout         \t40; # 1/10 seconds
        connect-int     \t2; # seconds
        ping-int        \t2; # seconds
        cram-hmac-alg   \t\"sha256\";
        shared-secret   \t\"abc\";
        ping-timeout    \t20; # 1/10 seconds
        socket-check-timeout\t2;
    }
    _remote_host {
        address\t\t\tipv4 10.88.0.2:7789;
    }
    _this_host {
        address\t\t\tipv4 10.88.0.1:7789;
        volume 0 {
            device\t\t\tminor 0;
            disk\t\t\t\"/dev/loop0\";
            meta-disk\t\t\t\"/dev/loop1\";
            disk {
                fencing         \tresource-and-stonith;
            }
        }
    }
}
";

    #[test]
    fn the_kernel_names_the_link_and_the_disk() {
        assert_eq!(disconnect_line(SHOWN).unwrap(), "disconnect ipv4:10.88.0.1:7789 ipv4:10.88.0.2:7789 --force");
        assert_eq!(disk_in(SHOWN), Some("/dev/loop0"));
        assert_eq!((disconnect_line(""), disk_in("")), (None, None));
    }

    #[test]
    fn only_the_copy_that_gives_way_discards_its_data() {
        let secret = SecretBytes(b"ab --c".to_vec());
        let link = LinkOrder { epoch: 1, own: [10, 0, 0, 1].into(), peer: [10, 0, 0, 2].into(), port: 7800, secret };
        let of_home = connect_line("r0", &link, false);
        assert!(of_home.starts_with("connect r0 ipv4:10.0.0.1:7800 ipv4:10.0.0.2:7800 --protocol=C "));
        assert!(of_home.ends_with(" --shared-secret=abc"));
        assert_eq!(connect_line("r0", &link, true), of_home + " --discard-my-data");
    }
}
