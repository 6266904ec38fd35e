//! The final checks of `skep setup`: whether this machine reaches the servers' web ports, and whether each server can
//! resolve a DNS name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use skep_provision::docker::Info;
use skep_provision::network::Port;
use skep_provision::protocol::Request;
use skep_provision::readiness::{Holder, Lookup, Readiness, Trial, WEB_PORTS, name_to_look_up, visitors_address};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::fleet::{each, facts, say};
use super::host::Host;

/// Time for a connection, in which its first packet is sent three times.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

pub(super) async fn try_hosts(hosts: &[Host]) -> anyhow::Result<Readiness> {
    say("Trying ports 80 and 443 from this machine, and a name on each host");
    let trials = each(hosts, async |host| {
        let trial = try_ports(host).await?;
        Ok(Trial { lookup: look_up(host).await?, ..trial })
    })
    .await?;
    let readiness = Readiness::of(&facts(hosts), &trials);
    if !readiness.open.is_empty() {
        let addresses = Vec::from_iter(readiness.open.iter().map(IpAddr::to_string));
        say(&format!("Ports 80 and 443 answer at {}", addresses.join(", ")));
    }
    crate::stack::warn(&readiness.untried);
    Ok(readiness)
}

async fn try_ports(host: &Host) -> anyhow::Result<Trial> {
    let address = address_of(host).await?;
    let holders: Option<BTreeMap<u16, Holder>> = host.ask_if_known(Request::HoldPorts(WEB_PORTS.into())).await?;
    host.tell(Request::Listen { ports: WEB_PORTS.map(Port::Tcp).into(), before_firewall: true }).await?;
    let connect =
        async |port: u16| timeout(CONNECT_LIMIT, TcpStream::connect((address?, port))).await.ok()?.ok().map(|_| port);
    let connected = BTreeSet::from_iter(join_all(WEB_PORTS.map(connect)).await.into_iter().flatten());
    let heard = host.ask(Request::Heard).await?;
    let mut rules = Vec::new();
    if let Some(holders) = &holders {
        host.tell(Request::HoldPorts(Vec::new())).await?;
        let own = WEB_PORTS.into_iter().filter(|port| holders.get(port) != Some(&Holder::Published));
        rules = host.ask(Request::ClosingRules { from: None, ports: own.map(Port::Tcp).collect() }).await?;
    }
    Ok(Trial { address, connected, heard, holders, rules, lookup: None })
}

async fn address_of(host: &Host) -> anyhow::Result<Option<IpAddr>> {
    let way = host.ssh.way().await?;
    // Behind a jump host, a name means what it means there.
    let named = if way.is_direct {
        let found = lookup_host((way.hostname.as_str(), 0)).await.into_iter().flatten();
        found.map(|address| address.ip()).min_by_key(IpAddr::is_ipv6)
    } else {
        way.hostname.parse().ok()
    };
    Ok(visitors_address(&host.facts, named.map(|named| named.to_canonical()), way.is_direct))
}

async fn look_up(host: &Host) -> anyhow::Result<Option<(String, Lookup)>> {
    let info: Info = host.get("/info").await?;
    let Some(name) = name_to_look_up(&info) else { return Ok(None) };
    let lookup: Option<Option<Lookup>> = host.ask_if_known(Request::LookUp(name.to_owned())).await?;
    Ok(lookup.flatten().map(|lookup| (name.to_owned(), lookup)))
}
