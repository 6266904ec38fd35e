//! Chooses the addresses by which the hosts of a swarm reach each other, and lists the ports that must be open.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use skep_model::data::volume::replication;
use skep_model::networking::doctor::Finding;
use skep_model::networking::encryption::is_public;

use crate::host::{Facts, Firewall};
use crate::provider;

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

/// Whether a host with these addresses has lost the one that it advertises. A host without a public address of its own
/// may advertise that of its provider's NAT.
pub fn is_lost(advertised: Ipv4Addr, own: &[Ipv4Addr]) -> bool {
    let may_be_translated = is_public(advertised) && !own.iter().any(|address| is_public(*address));
    !own.contains(&advertised) && !may_be_translated
}

/// Returns the choices to try, best first. Each has an address for every host.
///
/// Members keep theirs. Only the manager of a swarm with no other node (`is_alone`) gets another: if it has lost its
/// own, to be in `subnet`, or as the last resort.
pub fn choices(hosts: &[&Facts], subnet: Option<Ipv4Net>, is_alone: bool) -> Vec<Vec<Ipv4Addr>> {
    let mut choices = choices_keeping(hosts, subnet, |host| host.member.as_ref()?.address);
    if is_alone {
        choices.extend(choices_keeping(hosts, subnet, |_| None));
        let has_lost = |(host, address): (&&Facts, &Ipv4Addr)| {
            let is_named = named_address(host) == Some(*address);
            host.member.is_some() && !is_named && is_lost(*address, &host.addresses)
        };
        choices.sort_by_key(|choice| {
            let is_outside = subnet.is_some_and(|subnet| !choice.iter().all(|own| subnet.contains(own)));
            (is_outside, hosts.iter().zip(choice).any(has_lost))
        });
    }
    let mut seen = BTreeSet::new();
    choices.retain(|choice| BTreeSet::from_iter(choice).len() == hosts.len() && seen.insert(choice.clone()));
    choices
}

fn choices_keeping(
    hosts: &[&Facts],
    subnet: Option<Ipv4Net>,
    kept: fn(&Facts) -> Option<Ipv4Addr>,
) -> Vec<Vec<Ipv4Addr>> {
    let choose = |pick: &dyn Fn(&Facts) -> Option<Ipv4Addr>| -> Option<Vec<Ipv4Addr>> {
        hosts.iter().map(|host| kept(host).or_else(|| pick(host))).collect()
    };
    if let Some(subnet) = subnet {
        return Vec::from_iter(choose(&|host| host.addresses.iter().copied().find(|address| subnet.contains(address))));
    }
    let Some(first) = hosts.first() else { return Vec::new() };
    // A private network is cheaper and faster. Its addresses are those that share the longest prefix.
    let mut networks = Vec::from_iter(first.addresses.iter().filter(|address| !is_public(**address)));
    // A single host has nobody to try its choice with.
    networks.retain(|address| hosts.len() > 1 || !first.doubtful.contains(address));
    let mut choices = Vec::from_iter(networks.into_iter().filter_map(|network| {
        let distance = |address: &Ipv4Addr| address.to_bits() ^ network.to_bits();
        choose(&|host| host.addresses.iter().copied().filter(|address| !is_public(*address)).min_by_key(distance))
    }));
    choices.extend(choose(&|host| {
        // Behind a provider's NAT the host does not know its public address.
        let addresses = host.addresses.iter().copied().chain(named_address(host));
        addresses.min_by_key(|address| (!is_public(*address), host.doubtful.contains(address)))
    }));
    choices.sort_by_key(|choice| choice.iter().any(|address| is_public(*address) != is_public(choice[0])));
    choices
}

/// The address by which the user has named the host, if it was no name.
fn named_address(host: &Facts) -> Option<Ipv4Addr> {
    host.destination.rsplit('@').next()?.split(':').next()?.parse().ok()
}

/// Ports of a host at which the packets of another have not arrived.
pub struct Missed {
    /// The position of the host.
    pub host: usize,
    pub sender: Ipv4Addr,
    pub ports: Vec<Port>,
}

pub fn missed(addresses: &[Ipv4Addr], heard: &[Heard], ports: &[Port]) -> Vec<Missed> {
    let mut all = Vec::new();
    for (host, (own, heard)) in addresses.iter().zip(heard).enumerate() {
        for sender in addresses.iter().copied().filter(|sender| sender != own) {
            let ports = Vec::from_iter(ports.iter().copied().filter(|port| !heard.ports.contains(&(sender, *port))));
            if !ports.is_empty() {
                all.push(Missed { host, sender, ports });
            }
        }
    }
    all
}

impl Missed {
    /// `rules` are those of the host's own firewall that close the ports.
    pub fn describe(&self, hosts: &[&Facts], addresses: &[Ipv4Addr], rules: &[Finding]) -> String {
        let ports = self.ports.iter().map(|port| port.parts()).map(|(number, protocol)| format!("{number}/{protocol}"));
        let (host, own, sender) = (hosts[self.host], addresses[self.host], self.sender);
        let start =
            format!("{}: closed from {sender} to {own}: {}.", host.destination, Vec::from_iter(ports).join(", "));
        if rules.is_empty() {
            return format!("{start} Open that in {}, or in the host's firewall", provider::firewall(&host.firmware));
        }
        rules.iter().fold(start, |text, rule| format!("{text}\n    {}. {}", rule.says, rule.advice))
    }
}

/// Returns a sentence for each pair of hosts between which a port is closed.
pub fn closed(hosts: &[&Facts], addresses: &[Ipv4Addr], heard: &[Heard], ports: &[Port]) -> Vec<String> {
    missed(addresses, heard, ports).iter().map(|missed| missed.describe(hosts, addresses, &[])).collect()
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

    /// Returns a script that removes the rules of [`Self::opening`]. firewalld has no comments, so its rules are known
    /// by their form. Ports 80 and 443 stay open there, because they may have been before.
    pub fn closing(self) -> String {
        let (first, last) = replication::PORTS.into_inner();
        let numbers = Vec::from_iter(ports(DATA_PATH_PORT).iter().map(|port| port.parts().0.to_string())).join("|");
        let script = match self {
            Self::Ufw => {
                r"ufw status numbered | sed -n 's/^\[ *\([0-9]*\)\].*# skep$/\1/p' | sort -rn | xargs -rn1 ufw --force delete"
            }
            Self::Firewalld => {
                r#"firewall-cmd --permanent --list-rich-rules |
                grep -E '^rule family="ipv4" source address="[0-9.]+" port port="(PORTLIST)" .* accept$' |
                while read -r rule; do
                    firewall-cmd --remove-rich-rule="$rule"; firewall-cmd --permanent --remove-rich-rule="$rule"
                done"#
            }
        };
        script.replace("PORTLIST", &format!("{numbers}|{first}-{last}"))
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
        format!("{:?}", choices(&Vec::from_iter(&facts), None, false))
    }

    /// A host with these addresses, as `ADDRESS INTERFACE, …`. SSH has come to the first.
    fn probed(links: &str) -> Facts {
        let lines = String::from_iter(links.split(", ").map(|link| format!("skep-fact address {link}\n")));
        Facts::parse("a", &format!("{lines}skep-fact reached {}", links.split(' ').next().unwrap()))
    }

    #[test]
    fn a_first_server_gets_an_address_that_the_next_will_reach() {
        for (provider, links, wanted) in [
            ("DigitalOcean", "203.0.113.1 eth0, 10.19.0.5 eth0, 10.114.0.2 eth1", "10.114.0.2"),
            ("by a reserved address", "10.19.0.5 eth0, 203.0.113.1 eth0, 10.114.0.2 eth1", "10.114.0.2"),
            ("without a VPC", "203.0.113.1 eth0, 10.19.0.5 eth0", "203.0.113.1"),
            ("Hetzner", "203.0.113.1 eth0, 10.0.0.2 enp7s0", "10.0.0.2"),
            ("AWS, GCP and Oracle", "172.31.5.9 ens5, 172.17.0.1 docker0", "172.31.5.9"),
            ("OVH", "203.0.113.1 ens3, 172.17.0.1 docker0, 10.88.0.1 podman0, 10.1.1.1 lo", "203.0.113.1"),
            ("Tailscale beside", "203.0.113.1 eth0, 100.64.0.1 tailscale0", "203.0.113.1"),
            ("SSH by Tailscale", "100.64.0.1 tailscale0, 203.0.113.1 eth0", "100.64.0.1"),
        ] {
            assert_eq!(choices(&[&probed(links)], None, false)[0][0].to_string(), wanted, "{provider}");
        }
    }

    #[test]
    fn the_address_of_the_meshs_own_link_is_not_taken_for_a_public_one() {
        let host = probed("10.0.0.4 eth0, 250.0.0.2 ing-962a, 172.18.0.1 docker_gwbridge");
        assert_eq!(host.addresses, [Ipv4Addr::new(10, 0, 0, 4)]);
    }

    #[test]
    fn only_a_manager_that_is_alone_gives_up_an_address_of_its_own_and_only_as_the_last_resort() {
        let mut first = probed("203.0.113.1 eth0, 10.19.0.5 eth0, 10.114.0.2 eth1");
        let second = probed("203.0.113.2 eth0, 10.19.0.6 eth0, 10.114.0.3 eth1");
        let (swarm_id, node_id, address) = (String::new(), String::new(), Some([10, 19, 0, 5].into()));
        first.member = Some(crate::host::Member { swarm_id, node_id, is_manager: true, address });
        let of_first = |hosts: &[&Facts], subnet: &str, is_alone| {
            let choices = choices(hosts, subnet.parse().ok(), is_alone);
            let mut own = Vec::from_iter(choices.iter().map(|choice| choice[0].to_string()));
            own.dedup();
            own
        };
        assert_eq!(of_first(&[&first, &second], "", false), ["10.19.0.5"]);
        assert_eq!(of_first(&[&first, &second], "", true), ["10.19.0.5", "10.114.0.2", "203.0.113.1"]);
        assert_eq!(of_first(&[&first], "", true)[0], "10.19.0.5");
        assert_eq!(of_first(&[&first], "10.114.0.0/20", true)[0], "10.114.0.2");
    }

    #[test]
    fn a_manager_that_is_alone_gives_up_an_address_that_its_host_has_lost() {
        for (own, advertised, chosen) in [
            ("10.0.0.9 eth0", "10.0.0.4", "10.0.0.9"),
            ("203.0.113.9 eth0", "203.0.113.4", "203.0.113.9"),
            // A provider's NAT.
            ("10.0.0.9 eth0", "203.0.113.4", "203.0.113.4"),
        ] {
            let mut host = probed(own);
            let (swarm_id, node_id, address) = (String::new(), String::new(), advertised.parse().ok());
            host.member = Some(crate::host::Member { swarm_id, node_id, is_manager: true, address });
            assert_eq!(choices(&[&host], None, true)[0][0].to_string(), chosen, "{own} as {advertised}");
        }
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
