//! Connects the hosts of a test cluster to the outside network. This machine routes the hosts' traffic, and the hosts
//! use this machine's name servers.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use skep_net::nft::{Chain, ChainType, Family, Hook, HookPoint, NftSocket, Ownership, Rule, Table, Verdict, removal};

use crate::state::LabFile;
use crate::wire::machine_link;
use crate::{LabError, Result, file};

const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";
/// systemd-resolved lists the real servers in the second file.
const RESOLV_CONFS: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

fn socket() -> Result<NftSocket> {
    let path = Path::new("/proc/self/ns/net");
    let opened = NftSocket::open(File::open(path).map_err(file("cannot open", path))?);
    opened.map_err(|source| LabError::Nft { what: "cannot open a netfilter socket".into(), source })
}

/// Docker and ufw drop forwarded packets in iptables' own chain. A machine without that program has neither.
fn change_iptables(action: &str, link: &str) {
    for direction in ["-i", "-o"] {
        let _ = Command::new("iptables").args(["-w", action, "FORWARD", direction, link, "-j", "ACCEPT"]).output();
    }
}

/// IP forwarding stays on afterwards, as after Docker: other programs may rely on it by then.
pub(crate) fn connect(lab: &LabFile) -> Result<()> {
    let link = machine_link(lab);
    let mut table = Table::new(Family::Ip, link.clone(), Ownership::Shared);
    let outward = lab.hosts.iter().map(|host| Rule::new().source(lab.address(host)).masquerade()).collect();
    table.chain("postrouting", Chain::base(Hook::new(ChainType::Nat, HookPoint::Postrouting, 100), outward));
    let inward = vec![Rule::new().output(&link).state_new().verdict(Verdict::Drop)];
    table.chain("forward", Chain::base(Hook::new(ChainType::Filter, HookPoint::Forward, 0), inward));
    let what = "cannot connect the lab to the outside (--isolated does without)".to_owned();
    socket()?.apply(None, &table).map_err(|source| LabError::Nft { what, source })?;
    change_iptables("-I", &link);
    fs::write(FORWARDING, "1").map_err(file("cannot write", Path::new(FORWARDING)))
}

pub(crate) fn disconnect(lab: &LabFile) {
    change_iptables("-D", &machine_link(lab));
    let _ = socket().map(|mut socket| socket.send(&removal(Family::Ip, &machine_link(lab))));
}

/// Returns a host's `/etc/resolv.conf`. Without a server that it can reach, names fail at once, not after a timeout.
pub(crate) fn resolv_conf(lab: &LabFile) -> String {
    let server = |line: &str| {
        line.strip_prefix("nameserver").map(|a| a.trim().parse().is_ok_and(|a: Ipv4Addr| !a.is_loopback()))
    };
    let mut files = RESOLV_CONFS.iter().filter(|_| lab.has_uplink).flat_map(fs::read_to_string);
    match files.find(|text| text.lines().any(|line| server(line) == Some(true))) {
        Some(text) => text.lines().filter(|line| server(line) != Some(false)).flat_map(|line| [line, "\n"]).collect(),
        None => "# this lab host has no name server\n".to_owned(),
    }
}
