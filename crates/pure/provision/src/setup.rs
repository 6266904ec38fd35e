//! Plans `skep setup`. The plan depends only on the hosts' present state, so the command can be repeated.

use std::net::Ipv4Addr;

use crate::docker::Node;
use crate::host::Facts;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    Init,
    JoinAsManager,
    JoinAsWorker,
    Promote,
    Stay,
}

/// Returns how new a manager's list of nodes is. One that was removed while it was down still has its old list.
pub fn newest_change(nodes: &[Node]) -> Option<u64> {
    nodes.iter().map(|node| node.version.index).max()
}

/// Returns the positions of all managers after the setup, or none if it adds no manager to another.
pub fn grown_managers(hosts: &[&Facts], entries: &[Entry]) -> Vec<usize> {
    let grows = entries.iter().any(|entry| matches!(entry, Entry::JoinAsManager | Entry::Promote));
    let leads = |position: &usize| match entries[*position] {
        Entry::Init | Entry::JoinAsManager | Entry::Promote => true,
        Entry::JoinAsWorker => false,
        Entry::Stay => hosts[*position].member.as_ref().is_some_and(|member| member.is_manager),
    };
    (0..hosts.len()).filter(|position| grows && leads(position)).collect()
}

/// Returns what each host does. `nodes` is the newest list of the managers among them.
pub fn entries(hosts: &[&Facts], nodes: &[Node], managers: Option<usize>) -> Result<Vec<Entry>, String> {
    let node_of =
        |host: &Facts| nodes.iter().find(|node| host.member.as_ref().is_some_and(|member| node.id == member.node_id));
    if let Some(stranger) = hosts.iter().find(|host| host.member.is_some() && node_of(host).is_none()) {
        return Err(format!(
            "{} is in another swarm, or none of its managers was named: name the hosts of one swarm, with a manager. \
             If it was removed from this swarm, run `docker swarm leave --force` there; it can then join again",
            stranger.destination
        ));
    }
    let is_named = |node: &Node| hosts.iter().any(|host| node_of(host).is_some_and(|own| own.id == node.id));
    let new = hosts.iter().filter(|host| host.member.is_none()).count();
    let unnamed = nodes.iter().filter(|node| node.is_ready() && !is_named(node));
    let unnamed = Vec::from_iter(unnamed.map(|node| node.description.hostname.as_str()));
    if new > 0 && !unnamed.is_empty() && hosts.iter().any(|host| host.firewall.is_some()) {
        return Err(format!(
            "the firewalls must be opened between all hosts of the swarm: name {} too",
            unnamed.join(", ")
        ));
    }
    for node in nodes.iter().filter(|node| new > 0 && !is_named(node)) {
        let is_reinstalled = |host: &&Facts| {
            host.member.is_none() && host.addresses.iter().any(|address| node.status.addr == address.to_string())
        };
        if hosts.iter().any(is_reinstalled) || (node.is_manager() && !node.is_ready()) {
            let name = node.description.hostname.as_str();
            return Err(format!(
                "the swarm still counts on its node {name}: start that, or add `--forget {name}` if it is gone for good"
            ));
        }
    }
    let present = nodes.iter().filter(|node| node.is_manager()).count();
    let possible = present + hosts.iter().filter(|host| !node_of(host).is_some_and(Node::is_manager)).count();
    let wanted = match managers {
        Some(wanted) if wanted > possible => return Err(format!("{wanted} managers need as many hosts")),
        Some(wanted) if wanted < present => {
            return Err(format!("the swarm has {present} managers already: use `docker node demote`"));
        }
        Some(wanted) => wanted,
        // Two managers fail twice as often as one, and a swarm that does not grow keeps the owner's choice.
        None if possible >= 3 && (new > 0 || present == 2) => 3,
        None => 1,
    };
    let mut lacking = wanted.saturating_sub(present);
    let entry = |(position, host): (usize, &&Facts)| {
        if node_of(host).is_some_and(Node::is_manager) {
            return Entry::Stay;
        }
        let leads = lacking > 0;
        lacking = lacking.saturating_sub(1);
        match (&host.member, leads) {
            (None, _) if nodes.is_empty() && position == 0 => Entry::Init,
            (None, true) => Entry::JoinAsManager,
            (None, false) => Entry::JoinAsWorker,
            (Some(_), true) => Entry::Promote,
            (Some(_), false) => Entry::Stay,
        }
    };
    Ok(hosts.iter().enumerate().map(entry).collect())
}

/// Whether these nodes are one manager and nothing else. No other host knows its address then, so that can change.
pub fn is_alone(nodes: &[Node]) -> bool {
    matches!(nodes, [only] if only.is_manager())
}

/// Returns the present address of a member that is to get another.
pub fn former_address(host: &Facts, address: Ipv4Addr) -> Option<Ipv4Addr> {
    host.member.as_ref()?.address.filter(|present| *present != address)
}

/// Returns a host's line of the plan.
pub fn describe(host: &Facts, address: Ipv4Addr, entry: Entry) -> String {
    let steps = [
        host.has_dockerd.then(|| "STOP dockerd and its containers".to_owned()),
        host.may_have_outdated_skep().then(|| "set the data of an earlier skep aside".to_owned()),
        host.program.is_none().then(|| "install skep".to_owned()),
        (host.program.is_some() && !host.is_skep_enabled).then(|| "start skep".to_owned()),
        (!host.may_use_socket).then(|| format!("add {} to the group docker", host.user)),
        host.firewall.map(|firewall| format!("open {} for the other hosts, and 80 and 443 for all", firewall.name())),
        former_address(host, address)
            .map(|former| format!("change its address from {former} to {address}, while its services run on")),
        Some(
            match entry {
                Entry::Init => "begin the swarm",
                Entry::JoinAsManager => "join as a manager",
                Entry::JoinAsWorker => "join as a worker",
                Entry::Promote => "become a manager",
                Entry::Stay => "stay in the swarm",
            }
            .to_owned(),
        ),
    ];
    format!(
        "{} ({}, {address}): {}",
        host.destination,
        host.hostname,
        Vec::from_iter(steps.into_iter().flatten()).join("; ")
    )
}

/// Returns the setting for the URL of an alert channel.
pub fn alert_setting(url: &str) -> &'static str {
    let host = url.split('/').nth(2).unwrap_or_default();
    let known = [("ntfy", "alerts.ntfy"), ("hooks.slack.", "alerts.slack"), ("discord", "alerts.discord")];
    known.iter().find(|(start, _)| host.starts_with(start)).map_or("alerts.webhook", |(_, key)| key)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter for each host: new, worker, manager, or a member of another swarm.
    fn planned(hosts: &str) -> Result<Vec<Entry>, String> {
        let member = |id: usize| crate::host::Member {
            swarm_id: String::new(),
            node_id: id.to_string(),
            is_manager: false,
            address: None,
        };
        let facts = Vec::from_iter(
            hosts
                .char_indices()
                .map(|(id, kind)| Facts { member: (kind != 'n').then(|| member(id)), ..Facts::default() }),
        );
        let node = |(id, kind): (usize, &str)| serde_json::json!({ "ID": id.to_string(), "Spec": { "Role": if kind == "m" { "manager" } else { "worker" } } });
        let nodes = crate::docker::parse_list("/nodes", &hosts.match_indices(['m', 'w']).map(node).collect()).unwrap();
        entries(&Vec::from_iter(&facts), &nodes, None)
    }

    #[test]
    fn a_swarm_gets_one_manager_or_three_wherever_it_was_interrupted() {
        use Entry::*;
        assert_eq!(planned("nn").unwrap(), [Init, JoinAsWorker]);
        assert_eq!(planned("nnnn").unwrap(), [Init, JoinAsManager, JoinAsManager, JoinAsWorker]);
        assert_eq!(planned("nmw").unwrap(), [JoinAsManager, Stay, Promote]);
        assert_eq!(planned("mmw").unwrap(), [Stay, Stay, Promote]);
        assert_eq!(planned("mww").unwrap(), [Stay; 3]);
        assert!(planned("mx").is_err() && planned("nx").is_err());
    }
}
