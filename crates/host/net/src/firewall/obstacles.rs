//! Search for other programs' rules that drop containers' packets, with advice for the administrator.

use std::net::Ipv4Addr;
use std::{fmt, io};

use skep_model::networking::doctor::Finding;

use super::FIREWALLD_TABLE;
use super::ruleset::Ruleset;
use super::verdict::Packet;
use crate::bridge::DEFAULT_BRIDGE;
use crate::bridge::rules::Bridge;
use crate::link::{LinkInfo, Namespace};
use crate::nft::{Family, HookPoint, NftError, NftSocket};

/// A path of containers' packets through this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PacketPath {
    pub(crate) direction: Direction,
    /// Names and indexes of our interface and of the one that leads out.
    pub(crate) link: (String, u32),
    pub(crate) uplink: (String, u32),
    /// Address of a container behind `link`, if all of them are on one network.
    pub(crate) container: Option<Ipv4Addr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Direction {
    /// Connections that containers open.
    Out,
    /// Connections to published ports.
    In,
}

/// A rule, or a chain's policy, that drops packets on such a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Obstacle {
    direction: Direction,
    links: Vec<String>,
    family: Family,
    table: String,
    chain: String,
    handle: Option<u64>,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.direction {
            Direction::Out => "connections that containers open to the outside",
            Direction::In => "connections to published ports",
        };
        let by = self.handle.map_or("its policy".to_owned(), |handle| format!("the rule with handle {handle}"));
        let family = self.family.name();
        let table = &self.table;
        let chain = &self.chain;
        write!(f, "chain {chain} of nftables' table {family} {table} drops {what} ({by})")
    }
}

impl Obstacle {
    pub(super) fn told(&self) -> Finding {
        Finding { wrong: true, says: self.to_string(), advice: self.advice() }
    }

    /// Whether the daemon lets containers through here by itself.
    pub(super) fn is_opened_by_daemon(&self) -> bool {
        matches!((self.family, self.table.as_str()), (Family::Ip, "filter") | (Family::Inet, FIREWALLD_TABLE))
    }

    /// What the administrator can do, in the language of the program that wrote the rule.
    pub(crate) fn advice(&self) -> String {
        let out = self.direction == Direction::Out;
        let each = |command: &dyn Fn(&str) -> String| {
            self.links.iter().map(|link| command(link)).collect::<Vec<_>>().join("; ")
        };
        match (self.family, self.table.as_str()) {
            (Family::Ip, "filter") => {
                let option = if out { "-i" } else { "-o" };
                each(&|link| format!("iptables -I FORWARD {option} {link} -j ACCEPT"))
            }
            (Family::Inet, FIREWALLD_TABLE) => {
                each(&|link| format!("firewall-cmd --permanent --zone=trusted --add-interface={link}"))
                    + "; firewall-cmd --reload"
            }
            (family, table) => {
                let links: Vec<String> = self.links.iter().map(|link| format!("{link:?}")).collect();
                let key = if out { "iifname" } else { "oifname" };
                format!(
                    "Add to chain {} of table {} {table}, before the rule that drops: `ct state established,related accept` and \
                     `{key} {{ {} }} accept`.",
                    self.chain,
                    family.name(),
                    links.join(", "),
                )
            }
        }
    }
}

/// Finds the rules of all tables that drop packets on these paths.
pub(super) fn find(socket: &mut NftSocket, paths: &[PacketPath]) -> Result<Vec<Obstacle>, NftError> {
    let mut found: Vec<Obstacle> = Vec::new();
    for mut ruleset in Ruleset::at(socket, HookPoint::Forward)? {
        for path in paths {
            let Some(dropped_by) = path.packets().iter().find_map(|packet| ruleset.drops(socket, packet)) else {
                continue;
            };
            let obstacle = Obstacle {
                direction: path.direction,
                links: vec![path.link.0.clone()],
                family: ruleset.family,
                table: ruleset.base.table.clone(),
                chain: dropped_by.chain,
                handle: dropped_by.handle,
            };
            let same = |known: &&mut Obstacle| {
                known.direction == obstacle.direction
                    && (known.family, &known.table) == (obstacle.family, &obstacle.table)
                    && (&known.chain, known.handle) == (&obstacle.chain, obstacle.handle)
            };
            match found.iter_mut().find(same) {
                Some(known) => known.links.extend(obstacle.links),
                None => found.push(obstacle),
            }
        }
    }
    Ok(found)
}

/// Paths of containers on these bridges, and of connections through the mesh.
pub(super) fn paths(host: &Namespace, bridges: &[Bridge], leg: &str) -> io::Result<Vec<PacketPath>> {
    let links = host.links().list()?;
    let named = |name: &str| links.iter().find(|link| link.name == name).map(|link| (link.name.clone(), link.index));
    let Some(uplink) = uplink(host, &links)? else { return Ok(Vec::new()) };
    let path = |direction, link, container| PacketPath { direction, link, uplink: uplink.clone(), container };
    let mut paths: Vec<PacketPath> = named(leg).map(|leg| path(Direction::In, leg, None)).into_iter().collect();
    for bridge in bridges.iter().filter(|bridge| !bridge.internal) {
        let Some(link) = named(&bridge.link) else { continue };
        let container = bridge.subnet.and_then(|subnet| subnet.hosts().nth(1));
        paths.extend([Direction::Out, Direction::In].map(|direction| path(direction, link.clone(), container)));
    }
    Ok(paths)
}

/// Paths of containers on the default network, whose bridge is missing until a daemon has run.
pub(super) fn default_paths(host: &Namespace) -> io::Result<Vec<PacketPath>> {
    /// No link has this index.
    const MISSING: u32 = u32::MAX;
    let links = host.links().list()?;
    let Some(uplink) = uplink(host, &links)? else { return Ok(Vec::new()) };
    let index = links.iter().find(|link| link.name == DEFAULT_BRIDGE).map_or(MISSING, |link| link.index);
    let address = host.links().addresses()?.into_iter().find(|(holder, _)| *holder == index);
    let container = address.map_or(Some(Ipv4Addr::new(172, 17, 0, 2)), |(_, subnet)| subnet.hosts().nth(1));
    let path = |direction| {
        let link = (DEFAULT_BRIDGE.to_owned(), index);
        let uplink = uplink.clone();
        PacketPath { direction, link, uplink, container }
    };
    Ok([Direction::Out, Direction::In].map(path).into())
}

/// Interface of the default route.
fn uplink(host: &Namespace, links: &[LinkInfo]) -> io::Result<Option<(String, u32)>> {
    let default = host.links().routes()?.into_iter().find(|route| route.destination.prefix_len() == 0);
    let uplink = default.and_then(|route| links.iter().find(|link| Some(link.index) == route.link));
    Ok(uplink.map(|link| (link.name.clone(), link.index)))
}

impl PacketPath {
    /// The first packet of a connection, and a reply to it.
    fn packets(&self) -> [Packet; 2] {
        let translated = self.direction == Direction::In;
        let from_container = Packet {
            input: self.link.clone(),
            output: self.uplink.clone(),
            source: self.container,
            destination: None,
            port: None,
            translated,
            reply: translated,
        };
        let to_container = Packet {
            input: self.uplink.clone(),
            output: self.link.clone(),
            source: None,
            destination: self.container,
            port: None,
            translated,
            reply: !translated,
        };
        if translated { [to_container, from_container] } else { [from_container, to_container] }
    }
}
