//! Tests of the search for firewall rules that drop containers' packets, with rulesets that are common on real hosts.

use std::os::fd::{AsFd, OwnedFd};
use std::process::Command;

use skep_model::services::service::Protocol;

use super::input::{self, Inbound};
use super::obstacles::{Direction, PacketPath, find};
use super::verdict::Packet;
use crate::nft::NftSocket;

/// Runs a script in a new network namespace, and returns a socket there.
fn after(script: String) -> NftSocket {
    let netns = std::thread::spawn(move || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        OwnedFd::from(std::fs::File::open("/proc/thread-self/ns/net").unwrap())
    });
    NftSocket::open(netns.join().unwrap().as_fd()).unwrap()
}

fn nft(ruleset: &str) -> String {
    format!("nft -f - <<'END'\n{ruleset}\nEND\n")
}

/// Findings in a namespace with this ruleset, first for connections from containers, then for those to published ports.
fn findings(ruleset: &str) -> Vec<String> {
    let paths = [Direction::Out, Direction::In].map(|direction| PacketPath {
        direction,
        link: ("docker0".to_owned(), 7),
        uplink: ("lo".to_owned(), 1),
        container: Some([172, 17, 0, 2].into()),
    });
    let found = find(&mut after(nft(ruleset)), &paths).unwrap();
    found.iter().map(|obstacle| format!("{obstacle}. {}", obstacle.advice())).collect()
}

fn forward(policy: &str, rules: &str) -> String {
    format!(
        "table inet filter {{\nchain forward {{\ntype filter hook forward priority 0; policy {policy}\n{rules}\n}}\n}}"
    )
}

#[test]
fn a_policy_that_drops_is_reported_with_the_rules_to_add() {
    let chain = "chain forward of nftables' table inet filter drops";
    let add = "Add to chain forward of table inet filter, before the rule that drops: `ct state established,related accept` and";
    assert_eq!(
        findings(&forward("drop", "")),
        [
            format!(
                "{chain} connections that containers open to the outside (its policy). {add} `iifname {{ \"docker0\" }} accept`."
            ),
            format!("{chain} connections to published ports (its policy). {add} `oifname {{ \"docker0\" }} accept`."),
        ]
    );
    // The advised rules remove the obstacle.
    let advised = "ct state established,related accept\niifname { \"docker0\" } accept\noifname { \"docker0\" } accept";
    assert_eq!(findings(&forward("drop", advised)), Vec::<String>::new());
}

#[test]
fn a_rule_that_drops_is_reported_with_its_handle() {
    let findings = findings(&forward(
        "accept",
        "ct state vmap { established : accept, invalid : drop }\nip saddr 172.16.0.0/12 reject",
    ));
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert!(findings[0].contains("to the outside (the rule with handle "), "{findings:?}");
}

#[test]
fn a_ruleset_that_accepts_some_connections_is_not_reported() {
    let open = [
        ("accept", ""),
        ("accept", "tcp dport 25 drop"),
        ("accept", "ip saddr 10.0.0.0/8 drop"),
        ("drop", "ct state established,related accept\ntcp dport { 80, 443 } accept"),
        ("drop", "ct state vmap { established : accept, new : accept }"),
        ("drop", "iif != lo accept\nct status dnat accept\nct state established accept"),
        ("drop", "iifname docker0 accept\nip daddr { 172.16.0.0-172.20.0.0 } accept"),
    ];
    for (policy, rules) in open {
        assert_eq!(findings(&forward(policy, rules)), Vec::<String>::new(), "{rules}");
    }
}

#[test]
fn jumps_are_followed_and_drops_in_docker_user_are_not_reported() {
    let jumps = "
table inet filter {
    chain lan {
        ip saddr 172.17.0.2 return
        accept
    }
    chain forward {
        type filter hook forward priority 0; policy drop
        ct state established accept
        iifname docker0 jump lan
    }
}
table ip filter {
    chain DOCKER-USER {
        drop
    }
    chain FORWARD {
        type filter hook forward priority 0
        jump DOCKER-USER
    }
}";
    let findings = findings(jumps);
    assert_eq!(findings.len(), 2, "{findings:?}");
    assert!(findings[0].contains("(its policy)") && !findings.concat().contains("DOCKER-USER"), "{findings:?}");
}

/// The rules of Oracle's Ubuntu images.
const ORACLE: &str = "
:INPUT ACCEPT
-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
-A INPUT -p icmp -j ACCEPT
-A INPUT -i lo -j ACCEPT
-A INPUT -p udp --sport 123 -j ACCEPT
-A INPUT -p tcp -m state --state NEW -m tcp --dport 22 -j ACCEPT
-A INPUT -j REJECT --reject-with icmp-host-prohibited";

/// The shape of ufw's rules.
const UFW: &str = "
:INPUT DROP
:ufw-before-input -
:ufw-not-local -
:ufw-user-input -
-A INPUT -j ufw-before-input
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-input -m conntrack --ctstate INVALID -j DROP
-A ufw-before-input -j ufw-not-local
-A ufw-before-input -j ufw-user-input
-A ufw-not-local -m addrtype --dst-type LOCAL -j RETURN
-A ufw-not-local -j DROP
-A ufw-user-input -p tcp --dport 22 -j ACCEPT
-A ufw-user-input -s 10.0.0.0/8 -j ACCEPT";

fn iptables(rules: &str) -> String {
    format!("iptables-nft-restore <<'END'\n*filter{rules}\nCOMMIT\nEND\n")
}

/// Findings about the host's own ports after a script, on a host that has `file`.
fn closed(script: &str, inbound: &Inbound, file: &str) -> Vec<String> {
    let source = inbound.from.or(Some([11, 22, 33, 44].into()));
    let packet = Packet { input: ("eth0".to_owned(), 2), source, ..Packet::default() };
    let found = input::find(&mut after(script.to_owned()), &packet, inbound, &|path| path == file).unwrap();
    found.iter().map(|finding| format!("{}. {}", finding.says, finding.advice)).collect()
}

fn closed_to_visitors(script: &str) -> Vec<String> {
    closed(script, &Inbound::visitors(), "")
}

/// Asserts that there is one finding, and none after its command.
#[track_caller]
fn assert_opened_by_advice(script: &str, inbound: &Inbound) {
    let [finding] = &closed(script, inbound, "")[..] else { panic!("not one finding") };
    let command = finding.split('`').nth(1).unwrap().replace("iptables", "iptables-nft");
    assert_eq!(closed(&format!("{script}{command}"), inbound, ""), [""; 0], "{command}");
}

#[test]
fn plain_iptables_rules_that_admit_only_ssh_are_named_with_a_command_that_lasts() {
    assert_eq!(
        closed(&iptables(ORACLE), &Inbound::visitors(), "/etc/iptables/rules.v4"),
        ["iptables' chain INPUT closes 80/tcp, 443/tcp to the internet. As root, run `iptables -I INPUT -p tcp -m \
          multiport --dports 80,443 -j ACCEPT && netfilter-persistent save`."]
    );
    assert_opened_by_advice(&iptables(ORACLE), &Inbound::visitors());
    let peer = Inbound { from: Some([10, 0, 0, 2].into()), protocol: Protocol::Udp, ports: vec![4789, 7946] };
    assert_opened_by_advice(&iptables(ORACLE), &peer);
}

#[test]
fn only_the_ports_that_ufw_closes_are_named() {
    let with = |rule: &str| closed_to_visitors(&iptables(&format!("{UFW}\n-A ufw-user-input -p tcp {rule}")));
    assert_eq!(with("--dport 80 -j ACCEPT"), ["ufw closes 443/tcp to the internet. As root, run `ufw allow 443/tcp`."]);
    assert!(with("-j DROP")[0].ends_with("`ufw prepend allow 80,443/tcp`."));
    for ports in ["-m multiport --dports 25,80,443", "-m multiport --dports 79:81,443", "--dport 80:443", "! --dport 1"]
    {
        assert_eq!(with(&format!("{ports} -j ACCEPT")), [""; 0], "{ports}");
    }
    for ports in ["-m multiport --dports 81:442,8080", "--dport 1000:2000", "-m multiport ! --dports 80,443"] {
        assert!(with(&format!("{ports} -j ACCEPT"))[0].starts_with("ufw closes 80/tcp, 443/tcp"), "{ports}");
    }
}

#[test]
fn an_nftables_ruleset_and_firewalld_are_advised_in_their_own_words() {
    let table = |name: &str| {
        nft(&format!(
            "table inet {name} {{
                chain filter_IN_public {{ tcp dport {{ 22, 9000-9100 }} ct state new accept; reject; }}
                chain input {{
                    type filter hook input priority 10
                    ct state {{ established, related }} accept
                    ip protocol icmp accept
                    iifname eth0 goto filter_IN_public
                }}
            }}"
        ))
    };
    assert_opened_by_advice(&table("filter"), &Inbound::visitors());
    assert!(closed(&table("filter"), &Inbound::visitors(), "/etc/nftables.conf")[0].ends_with("/etc/nftables.conf."));
    assert_eq!(
        closed_to_visitors(&table("firewalld")),
        ["firewalld closes 80/tcp, 443/tcp to the internet. As root, run `firewall-cmd --permanent --zone=public \
          --add-port=80/tcp --add-port=443/tcp && firewall-cmd --reload`."]
    );
}
