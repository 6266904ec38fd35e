//! Finds firewall rules of other programs that block incoming connections to this host's own ports, and suggests the
//! command that opens those ports.
//!
//! This concerns the proxy's ports and the swarm's own ports. Traffic to published ports is forwarded, and never meets
//! these rules.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;

use skep_model::networking::doctor::Finding;
use skep_model::services::service::Protocol;

use super::FIREWALLD_TABLE;
use super::ruleset::Ruleset;
use super::verdict::{DroppedBy, Packet};
use crate::link::Namespace;
use crate::nft::{Family, HookPoint, NftError, NftSocket};

/// The ports at which visitors reach the proxy.
const WEB_PORTS: [u16; 2] = [80, 443];
/// Stands for any visitor. No packet is sent, and rules would treat a reserved address differently.
const STRANGER: Ipv4Addr = Ipv4Addr::new(11, 22, 33, 44);
/// The files from which distributions load iptables' rules at boot, each with the command that writes it.
const SAVED_IPTABLES: [(&str, &str); 2] =
    [("/etc/iptables/rules.v4", "netfilter-persistent save"), ("/etc/sysconfig/iptables", "service iptables save")];
const SAVED_NFTABLES: [&str; 2] = ["/etc/sysconfig/nftables.conf", "/etc/nftables.conf"];

/// Connections that this host should accept.
#[derive(Clone, Debug)]
pub struct Inbound {
    /// `None` for anybody.
    pub from: Option<Ipv4Addr>,
    pub protocol: Protocol,
    pub ports: Vec<u16>,
}

impl Inbound {
    pub fn visitors() -> Self {
        Self { from: None, protocol: Protocol::Tcp, ports: WEB_PORTS.into() }
    }

    fn protocol(&self) -> &'static str {
        if self.protocol == Protocol::Udp { "udp" } else { "tcp" }
    }

    fn joined_ports(&self, separator: &str) -> String {
        Vec::from_iter(self.ports.iter().map(u16::to_string)).join(separator)
    }

    /// The words that limit a rule to the sender, if there is one.
    fn only_from(&self, keyword: &str) -> String {
        self.from.map(|from| format!("{keyword} {from} ")).unwrap_or_default()
    }
}

/// Finds the rules that drop these connections. A host may be meant to be closed, so no finding is `wrong`.
pub(crate) fn examine(host: &Namespace, inbound: &Inbound) -> io::Result<Vec<Finding>> {
    let source = inbound.from.unwrap_or(STRANGER);
    let mut routes = host.links().routes()?;
    routes.retain(|route| route.table.is_none() && route.destination.contains(&source));
    let index = routes.iter().max_by_key(|route| route.destination.prefix_len()).and_then(|route| route.link);
    let Some(link) = host.links().list()?.into_iter().find(|link| Some(link.index) == index) else {
        return Ok(Vec::new());
    };
    let own = host.links().addresses()?.into_iter().find(|(holder, _)| *holder == link.index);
    let packet = Packet {
        input: (link.name, link.index),
        source: Some(source),
        destination: own.map(|(_, own)| own.addr()),
        ..Packet::default()
    };
    let mut socket = NftSocket::open(host.fd()).map_err(io::Error::other)?;
    find(&mut socket, &packet, inbound, &|file| Path::new(file).exists()).map_err(io::Error::other)
}

/// `packet` lacks only its port.
pub(super) fn find(
    socket: &mut NftSocket,
    packet: &Packet,
    inbound: &Inbound,
    exists: &dyn Fn(&str) -> bool,
) -> Result<Vec<Finding>, NftError> {
    let mut found = Vec::new();
    for mut ruleset in Ruleset::at(socket, HookPoint::Input)? {
        let drops = Vec::from_iter(inbound.ports.iter().filter_map(|port| {
            let packet = Packet { port: Some((inbound.protocol, *port)), ..packet.clone() };
            Some((*port, ruleset.drops(socket, &packet)?))
        }));
        let Some((_, dropped_by)) = drops.first() else { continue };
        let closed = Inbound { ports: drops.iter().map(|(port, _)| *port).collect(), ..inbound.clone() };
        let firewall = Firewall::of(&ruleset, dropped_by);
        let from = closed.from.map_or("the internet".to_owned(), |from| from.to_string());
        let ports = Vec::from_iter(closed.ports.iter().map(|port| format!("{port}/{}", closed.protocol()))).join(", ");
        found.push(Finding {
            wrong: false,
            says: format!("{} closes {ports} to {from}", firewall.name(&ruleset, dropped_by)),
            advice: firewall.opening(&ruleset, dropped_by, &closed, exists),
        });
    }
    Ok(found)
}

/// The program that has written a rule.
#[derive(Clone, Copy)]
enum Firewall {
    Ufw,
    Firewalld,
    Iptables,
    Nftables,
}

impl Firewall {
    fn of(ruleset: &Ruleset, dropped_by: &DroppedBy) -> Self {
        let is_ufws = |chain: &str| chain.starts_with("ufw-");
        // ufw also sets the policy of INPUT.
        let is_ufws_policy = dropped_by.handle.is_none() && ruleset.rules.iter().any(|rule| is_ufws(&rule.chain));
        match (ruleset.family, ruleset.base.table.as_str(), ruleset.base.name.as_str()) {
            (Family::Inet, FIREWALLD_TABLE, _) => Self::Firewalld,
            (Family::Ip, "filter", "INPUT") if is_ufws(&dropped_by.chain) || is_ufws_policy => Self::Ufw,
            (Family::Ip, "filter", "INPUT") => Self::Iptables,
            _ => Self::Nftables,
        }
    }

    fn name(self, ruleset: &Ruleset, dropped_by: &DroppedBy) -> String {
        let chain = &dropped_by.chain;
        match self {
            Self::Ufw => "ufw".to_owned(),
            Self::Firewalld => "firewalld".to_owned(),
            Self::Iptables => format!("iptables' chain {chain}"),
            Self::Nftables => {
                format!("chain {chain} of nftables' table {} {}", ruleset.family.name(), ruleset.base.table)
            }
        }
    }

    /// How to open the ports, now and after a reboot.
    fn opening(
        self,
        ruleset: &Ruleset,
        dropped_by: &DroppedBy,
        closed: &Inbound,
        exists: &dyn Fn(&str) -> bool,
    ) -> String {
        const AT_BOOT: &str = "the file that loads your rules at boot";
        let (protocol, ports) = (closed.protocol(), closed.joined_ports(","));
        match self {
            Self::Ufw => {
                let place = if dropped_by.chain == "ufw-user-input" { "prepend " } else { "" };
                let rule = match closed.from {
                    None => format!("{ports}/{protocol}"),
                    Some(from) => format!("from {from} to any port {ports} proto {protocol}"),
                };
                format!("As root, run `ufw {place}allow {rule}`.")
            }
            Self::Firewalld => {
                let zone = dropped_by.chain.strip_prefix("filter_IN_").filter(|zone| !zone.contains('_'));
                let zone = zone.map(|zone| format!("--zone={zone} ")).unwrap_or_default();
                let rules = Vec::from_iter(closed.ports.iter().map(|port| match closed.from {
                    None => format!("--add-port={port}/{protocol}"),
                    Some(from) => format!(
                        "--add-rich-rule='rule family=ipv4 source address={from} port port={port} \
                         protocol={protocol} accept'"
                    ),
                }));
                format!("As root, run `firewall-cmd --permanent {zone}{} && firewall-cmd --reload`.", rules.join(" "))
            }
            Self::Iptables => {
                let from = closed.only_from("-s");
                let insert = format!("iptables -I INPUT {from}-p {protocol} -m multiport --dports {ports} -j ACCEPT");
                match SAVED_IPTABLES.iter().find(|(file, _)| exists(file)) {
                    Some((_, save)) => format!("As root, run `{insert} && {save}`."),
                    None => format!("As root, run `{insert}`, and add that rule to {AT_BOOT}."),
                }
            }
            Self::Nftables => {
                let (from, ports) = (closed.only_from("ip saddr"), closed.joined_ports(", "));
                let (family, table, chain) = (ruleset.family.name(), &ruleset.base.table, &ruleset.base.name);
                format!(
                    "As root, run `nft insert rule {family} {table} {chain} '{from}{protocol} dport {{ {ports} }} \
                     accept'`, and put the quoted rule first in that chain in {}.",
                    SAVED_NFTABLES.into_iter().find(|file| exists(file)).unwrap_or(AT_BOOT)
                )
            }
        }
    }
}
