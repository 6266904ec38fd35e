//! Reads the present state of a DRBD device from the kernel. This runs no program, and never waits for a disk or a
//! peer.

use std::fs;

use skep_model::data::volume::replication::{DiskState, DrbdDevice, PeerLink};
use skep_os::file::text_or_empty;

use crate::error::{Context, Result, if_found};

pub(crate) const PROC_FILE: &str = "/proc/drbd";

/// Returns a text that changes with the state of any device, and not with its counters.
pub fn summary() -> String {
    text_or_empty(PROC_FILE).lines().filter(|line| line.contains(" cs:")).collect()
}

pub(crate) fn read(minor: u32) -> Result<Option<DrbdDevice>> {
    // The size is read first, so that a device that has grown is not taken for in sync by an older state.
    let size_file = format!("/sys/block/drbd{minor}/size");
    let Some(size) = if_found(fs::read_to_string(&size_file)).context("read", &size_file)? else { return Ok(None) };
    let sectors: u64 = size.trim().parse().map_err(std::io::Error::other).context("read", &size_file)?;
    Ok(parse(&fs::read_to_string(PROC_FILE).context("read", PROC_FILE)?, minor, sectors * 512))
}

/// Returns `None` for a disk whose state is not known yet.
fn disk_state(word: &str) -> Option<DiskState> {
    match word {
        "Attaching" | "Negotiating" | "DUnknown" => None,
        "UpToDate" => Some(DiskState::UpToDate),
        "Consistent" => Some(DiskState::Consistent),
        "Inconsistent" | "Outdated" => Some(DiskState::Behind),
        _ => Some(DiskState::Failed),
    }
}

fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split_whitespace().find_map(|word| word.strip_prefix(name))
}

fn parse(text: &str, minor: u32, bytes: u64) -> Option<DrbdDevice> {
    let beginning = format!("{minor:2}: cs:");
    let mut lines = text.lines().skip_while(|line| !line.starts_with(&beginning));
    let states = lines.next()?;
    let connection = field(states, "cs:")?;
    if connection == "Unconfigured" {
        return Some(DrbdDevice {
            is_primary: false,
            is_frozen: false,
            disk: DiskState::Failed,
            link: PeerLink::Off,
            bytes,
        });
    }
    let (role, peer_role) = field(states, "ro:")?.split_once('/')?;
    let (disk, peer_disk) = field(states, "ds:")?.split_once('/')?;
    let flags = states.split_whitespace().next_back()?;
    let behind_kibibytes: u64 = field(lines.next()?, "oos:")?.parse().ok()?;
    let link = match disk_state(peer_disk) {
        _ if connection == "StandAlone" => PeerLink::Off,
        // The kernel knows the peer's role only while they are connected.
        Some(peer_disk) if peer_role != "Unknown" => {
            PeerLink::Up { peer_disk, is_peer_primary: peer_role == "Primary", behind_bytes: behind_kibibytes * 1024 }
        }
        _ => PeerLink::Connecting,
    };
    Some(DrbdDevice {
        is_primary: role == "Primary",
        is_frozen: flags.starts_with('s'),
        disk: disk_state(disk)?,
        link,
        bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEVICES: &str = "version: 8.4.11 (api:1/proto:86-101)
srcversion: 38031647EEF756E2E7AF5CF
 0: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----
    ns:320 nr:0 dw:413096 dr:138 al:22 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:30756
\t[=>..................] sync'ed: 12.5% (30756/30756)K
\tfinish: 0:01:16 speed: 0 (0) K/sec

78000: cs:Unconfigured
";

    fn device(states: &str) -> Option<DrbdDevice> {
        let counters = "ns:104 nr:0 dw:172 dr:41 al:11 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:0";
        parse(&format!("{DEVICES}78001: {states}\n    {counters}\n"), 78001, 1)
    }

    #[test]
    fn a_device_is_found_by_its_minor() {
        let link = PeerLink::Up { peer_disk: DiskState::Behind, is_peer_primary: false, behind_bytes: 30756 << 10 };
        assert_eq!(parse(DEVICES, 0, 1).unwrap().link, link);
        assert_eq!(parse(DEVICES, 78000, 1).unwrap().disk, DiskState::Failed);
        assert_eq!(parse(DEVICES, 78, 1), None);
    }

    #[test]
    fn links_disks_and_freezes_are_told_apart() {
        let whole = device("cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----").unwrap();
        assert!(whole.is_in_sync() && whole.is_writable());
        let cut = device("cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s-----").unwrap();
        assert_eq!((cut.is_frozen, cut.link), (true, PeerLink::Connecting));
        let alone = device("cs:WFConnection ro:Primary/Unknown ds:UpToDate/Outdated C r-----").unwrap();
        assert_eq!((alone.is_frozen, alone.link), (false, PeerLink::Connecting));
        let booted = device("cs:StandAlone ro:Secondary/Unknown ds:Consistent/DUnknown   r----s").unwrap();
        assert_eq!((booted.is_frozen, booted.disk, booted.link), (false, DiskState::Consistent, PeerLink::Off));
    }

    #[test]
    fn a_disk_that_is_being_attached_has_not_failed() {
        assert_eq!(device("cs:StandAlone ro:Secondary/Unknown ds:Attaching/DUnknown   r-----"), None);
        let of_peer =
            |disk| device(&format!("cs:Connected ro:Primary/Secondary ds:UpToDate/{disk} C r-----"))?.peer_disk();
        assert_eq!((of_peer("Negotiating"), of_peer("Diskless")), (None, Some(DiskState::Failed)));
    }
}
