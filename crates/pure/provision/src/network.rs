//! The addresses and ports by which hosts reach each other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use skep_model::encryption::is_public;
use skep_model::volume::replication;

use crate::host::{Facts, Firewall};

pub const DATA_PATH_PORT: u16 = 4789;
/// A leader waits 100 ms for the answer to a heartbeat, and the follower needs some of that.
const MAX_MANAGER_ROUND_TRIP_MS: i64 = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Port {
    Tcp(u16),
    Udp(u16),
}

impl Port {
    fn parts(self) -> (u16, &'static str) {
        match self {
            Self::Tcp(number) => (number, "tcp"),
            Self::Udp(number) => (number, "udp"),
        }
    }
}

/// The packets that a host has got.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Heard {
    /// Their senders, and its own ports.
    pub ports: BTreeSet<(Ipv4Addr, Port)>,
    /// The shortest time from each sender. It includes the difference of the two clocks, which the way back cancels.
    pub delays_ms: BTreeMap<Ipv4Addr, i64>,
}

/// All ports of a swarm. The last one is that of encrypted traffic.
pub fn ports(data_path: u16) -> [Port; 5] {
    [Port::Tcp(2377), Port::Tcp(7946), Port::Udp(7946), Port::Udp(data_path), Port::Udp(data_path.saturating_add(1))]
}

/// Returns the choices to try, best first. Each has an address for every host, and members keep theirs.
pub fn choices(hosts: &[&Facts], subnet: Option<Ipv4Net>) -> Vec<Vec<Ipv4Addr>> {
    let choose = |pick: &dyn Fn(&Facts) -> Option<Ipv4Addr>| -> Option<Vec<Ipv4Addr>> {
        hosts.iter().map(|host| host.member.as_ref().and_then(|member| member.address).or_else(|| pick(host))).collect()
    };
    let mut choices = Vec::new();
    if let Some(subnet) = subnet {
        choices.extend(choose(&|host| host.addresses.iter().copied().find(|address| subnet.contains(address))));
    } else {
        // A private network is cheaper and faster. Its addresses are those that share the longest prefix.
        for anchor in hosts.iter().take(1).flat_map(|first| &first.addresses).filter(|address| !is_public(**address)) {
            let distance = |address: &Ipv4Addr| address.to_bits() ^ anchor.to_bits();
            choices.extend(choose(&|host| {
                host.addresses.iter().copied().filter(|address| !is_public(*address)).min_by_key(distance)
            }));
        }
        choices.extend(choose(&|host| {
            // Behind a provider's NAT the host does not know its public address.
            let named = host.destination.rsplit('@').next().and_then(|name| name.parse().ok());
            host.addresses.iter().copied().chain(named).min_by_key(|address| !is_public(*address))
        }));
    }
    choices.dedup();
    choices.retain(|choice| BTreeSet::from_iter(choice).len() == hosts.len());
    choices
}

/// Returns a sentence for each pair of hosts between which a port is closed.
pub fn closed(hosts: &[&Facts], addresses: &[Ipv4Addr], heard: &[Heard], ports: &[Port]) -> Vec<String> {
    let mut sentences = Vec::new();
    for ((host, own), heard) in hosts.iter().zip(addresses).zip(heard) {
        for sender in addresses.iter().filter(|sender| *sender != own) {
            let missed = ports.iter().filter(|port| !heard.ports.contains(&(*sender, **port))).map(|port| port.parts());
            let missed = Vec::from_iter(missed.map(|(number, protocol)| format!("{number}/{protocol}"))).join(", ");
            if !missed.is_empty() {
                sentences.push(format!(
                    "{}: closed from {sender} to {own}: {missed}. Open that in your provider's firewall or the host's",
                    host.destination
                ));
            }
        }
    }
    sentences
}

/// Returns a sentence if two of the managers, which are positions, are too far apart to keep a leader.
pub fn far_managers(hosts: &[&Facts], addresses: &[Ipv4Addr], heard: &[Heard], managers: &[usize]) -> Option<String> {
    let delay = |from: usize, to: usize| heard.get(to)?.delays_ms.get(&addresses[from]).copied();
    let pairs = managers.iter().flat_map(|one| managers.iter().map(move |other| (*one, *other)));
    let round_trips =
        pairs.filter_map(|(one, other)| Some((delay(one, other)?.saturating_add(delay(other, one)?), one, other)));
    let (longest, later, earlier) = round_trips.max()?;
    (longest > MAX_MANAGER_ROUND_TRIP_MS).then(|| {
        format!(
            "a round trip between {} and {} takes {longest} ms, and managers need at most \
             {MAX_MANAGER_ROUND_TRIP_MS} ms to keep a leader",
            hosts[earlier].destination, hosts[later].destination
        )
    })
}

impl Firewall {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ufw => "ufw",
            Self::Firewalld => "firewalld",
        }
    }

    /// Returns a script that opens `ports` to the peers, and perhaps the proxy's to everybody. It can be repeated.
    ///
    /// Peers with a private address also get the ports of replicated volumes, on which nothing listens until then.
    pub fn opening(self, peers: &[Ipv4Addr], ports: &[Port], with_web: bool) -> String {
        let mut rules = Vec::new();
        let private_peers = peers.iter().filter(|peer| !is_public(**peer));
        let (first, last) = replication::PORTS.into_inner();
        match self {
            Self::Ufw => {
                for protocol in ["tcp", "udp"] {
                    let numbers = ports.iter().map(|port| port.parts()).filter(|port| port.1 == protocol);
                    let numbers = Vec::from_iter(numbers.map(|port| port.0.to_string())).join(",");
                    rules.extend(peers.iter().map(|peer| {
                        format!("ufw allow from {peer} to any port {numbers} proto {protocol} comment skep")
                    }));
                }
                for peer in private_peers {
                    rules.push(format!("ufw allow from {peer} to any port {first}:{last} proto tcp comment skep"));
                }
                rules.extend(with_web.then(|| "ufw allow 80,443/tcp comment skep".to_owned()));
                rules.join("\n")
            }
            Self::Firewalld => {
                let rule = |peer: &Ipv4Addr, port: String, protocol: &str| {
                    let rule = format!("rule family=ipv4 source address={peer} port port={port} protocol={protocol}");
                    format!("--add-rich-rule='{rule} accept'")
                };
                for (number, protocol) in ports.iter().map(|port| port.parts()) {
                    rules.extend(peers.iter().map(|peer| rule(peer, number.to_string(), protocol)));
                }
                rules.extend(private_peers.map(|peer| rule(peer, format!("{first}-{last}"), "tcp")));
                rules.extend(with_web.then(|| "--add-port=80/tcp --add-port=443/tcp".to_owned()));
                if rules.is_empty() {
                    String::new()
                } else {
                    format!("firewall-cmd {0}\nfirewall-cmd --permanent {0}", rules.join(" "))
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(hosts: &[(&str, &str)]) -> String {
        let facts = Vec::from_iter(hosts.iter().map(|(destination, addresses)| Facts {
            destination: destination.to_string(),
            addresses: addresses.split(' ').flat_map(str::parse).collect(),
            ..Facts::default()
        }));
        format!("{:?}", choices(&Vec::from_iter(&facts), None))
    }

    #[test]
    fn a_private_network_is_tried_before_the_public_one() {
        let hosts = [("a", "203.0.113.1 10.1.0.1"), ("b", "203.0.113.2 192.168.0.2 10.1.0.2")];
        assert_eq!(chosen(&hosts), "[[10.1.0.1, 10.1.0.2], [203.0.113.1, 203.0.113.2]]");
    }

    #[test]
    fn no_two_hosts_get_one_address() {
        assert_eq!(
            chosen(&[("root@203.0.113.1", "10.0.0.4"), ("root@203.0.113.2", "10.0.0.4")]),
            "[[203.0.113.1, 203.0.113.2]]"
        );
        assert_eq!(chosen(&[("a", "10.0.0.4"), ("alias-of-a", "10.0.0.4")]), "[]");
    }

    #[test]
    fn a_far_host_may_be_a_worker_and_a_wrong_clock_is_no_distance() {
        let hosts = ["a", "b", "c"].map(|name| Facts { destination: name.to_owned(), ..Facts::default() });
        let addresses = [0, 1, 2].map(Ipv4Addr::from_bits);
        let heard = [[0, 9001, 70], [-8999, 0, -8925], [70, 9075, 0]]
            .map(|delays| Heard { delays_ms: addresses.into_iter().zip(delays).collect(), ..Heard::default() });
        let refusal = |managers| far_managers(&hosts.each_ref(), &addresses, &heard, managers);
        assert_eq!(refusal(&[0, 1]), None);
        assert!(refusal(&[0, 1, 2]).unwrap().contains("between b and c takes 150 ms"));
    }

    #[test]
    fn the_ports_of_replicated_volumes_are_opened_to_private_peers_only() {
        let peers = [Ipv4Addr::new(10, 0, 0, 2), Ipv4Addr::new(203, 0, 113, 2)];
        for (firewall, rule) in [
            (Firewall::Ufw, "from 10.0.0.2 to any port 7800:7927 proto tcp"),
            (Firewall::Firewalld, "address=10.0.0.2 port port=7800-7927 protocol=tcp accept'"),
        ] {
            assert!(firewall.opening(&peers, &ports(DATA_PATH_PORT), false).contains(rule));
            assert!(!firewall.opening(&peers[1..], &ports(DATA_PATH_PORT), false).contains("7800"));
        }
    }
}
