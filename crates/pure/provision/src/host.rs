//! The facts that `skep setup` collects about a host, and the checks for anything that keeps skep from running there.

use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};
use skep_model::networking::encryption::is_public;

use crate::docker::{Info, LocalNodeState};
use crate::release::Format;

/// The script whose output [`Facts::parse`] reads.
pub const PROBE: &str = include_str!("probe.sh");
/// The name under which `skep doctor` reports rules that close the proxy's ports.
pub const WEB_PORTS_CHECK: &str = "firewall for sites";
/// The beginnings of the names of interfaces that lead only to the host's own containers and virtual machines.
const INNER_LINKS: [&str; 12] =
    ["docker", "br-", "virbr", "cni", "skep", "ing-", "pod-", "podman", "lxcbr", "lxdbr", "incusbr", "flannel"];
/// The same for VPNs.
const VPN_LINKS: [&str; 5] = ["tailscale", "wg", "zt", "tun", "nebula"];
/// Room for a package and the program in it.
const STAGING_BYTES: u64 = 512 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rights {
    Root,
    Sudo,
    SudoWithPassword,
    #[default]
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Firewall {
    Ufw,
    Firewalld,
}

#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// `[USER@]HOST[:PORT]`, as the user has named it.
    pub destination: String,
    pub hostname: String,
    /// The processor, as `uname -m` names it.
    pub architecture: String,
    pub user: String,
    pub rights: Rights,
    pub may_use_socket: bool,
    pub has_systemd: bool,
    pub format: Format,
    /// Path of an installed skep.
    pub program: Option<String>,
    /// That skep is new enough for this client.
    pub can_provision: bool,
    pub is_skep_enabled: bool,
    /// dockerd runs, or would after a reboot.
    pub has_dockerd: bool,
    pub is_docker_unit_active: bool,
    pub firewall: Option<Firewall>,
    /// Some program listens on the port 80 or 443.
    pub serves_web: bool,
    /// In `/var/lib`.
    pub free_bytes: u64,
    /// The one that SSH has reached comes first.
    pub addresses: Vec<Ipv4Addr>,
    /// Those among them that a later host is not likely to reach.
    pub doubtful: Vec<Ipv4Addr>,
    /// The two ends of the SSH connection, as the host sees them.
    pub reached: Option<IpAddr>,
    pub ssh_client: Option<IpAddr>,
    /// The machine's vendor and model (DMI), which name its provider.
    pub firmware: String,
    pub member: Option<Member>,
}

/// A host's place in a swarm.
#[derive(Clone, Debug)]
pub struct Member {
    /// Empty on a worker.
    pub swarm_id: String,
    pub node_id: String,
    pub is_manager: bool,
    pub address: Option<Ipv4Addr>,
}

impl Member {
    /// Reads the answer to `GET /info`.
    pub fn of(info: &Info) -> Option<Self> {
        let swarm = &info.swarm;
        (swarm.local_node_state != LocalNodeState::Inactive).then(|| Self {
            swarm_id: swarm_id(info).to_owned(),
            node_id: swarm.node_id.clone(),
            is_manager: swarm.control_available,
            address: swarm.node_addr.parse().ok(),
        })
    }
}

/// A line of `skep doctor --format json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DoctorFinding {
    check: String,
    state: DoctorState,
    says: String,
    #[serde(default)]
    advice: String,
}

#[derive(PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum DoctorState {
    Ok,
    Fails,
    #[serde(other)]
    Warning,
}

/// Sentences for the user. With a refusal, nothing is changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Remarks {
    pub refusals: Vec<String>,
    pub notes: Vec<String>,
}

impl Facts {
    /// Whether Docker has the host again, as after `skep takeover --back`. skep's old containers must not start then.
    pub fn may_have_outdated_skep(&self) -> bool {
        self.is_docker_unit_active && self.program.is_some()
    }

    pub fn parse(destination: &str, output: &str) -> Self {
        // A login script may print other lines.
        let pairs = Vec::from_iter(output.lines().filter_map(|line| line.strip_prefix("skep-fact ")?.split_once(' ')));
        let all = |key: &'static str| pairs.iter().filter(move |pair| pair.0 == key).map(|pair| pair.1);
        let value = |key| all(key).next().unwrap_or_default();
        let has = |key, value| pairs.contains(&(key, value));
        let reached = value("reached").parse().ok();
        let mut links = Vec::from_iter(all("address").filter_map(|line| {
            let (network, link) = line.split_once(' ')?;
            Some((network.split('/').next()?.parse::<Ipv4Addr>().ok()?, link))
        }));
        links.retain(|(_, link)| !is_among(link, &INNER_LINKS));
        links.sort_by_key(|(address, _)| Some(IpAddr::V4(*address)) != reached);
        Self {
            destination: destination.to_owned(),
            hostname: value("hostname").to_owned(),
            architecture: value("architecture").to_owned(),
            user: value("user").to_owned(),
            rights: match value("rights") {
                "root" => Rights::Root,
                "sudo" => Rights::Sudo,
                "password" => Rights::SudoWithPassword,
                _ => Rights::None,
            },
            may_use_socket: has("rights", "root") || has("group", "docker"),
            has_systemd: has("system", "Linux") && has("init", "systemd"),
            format: match value("packages") {
                "deb" => Format::Deb,
                "rpm" => Format::Rpm,
                _ => Format::Tar,
            },
            program: all("program").next().map(str::to_owned),
            serves_web: has("serves", "web"),
            can_provision: has("can", "provision"),
            is_skep_enabled: has("enabled", "skep"),
            has_dockerd: has("running", "dockerd")
                || has("active", "docker")
                || (has("enabled", "docker") && !has("enabled", "skep")),
            is_docker_unit_active: has("active", "docker"),
            firewall: match value("firewall") {
                "ufw" => Some(Firewall::Ufw),
                "firewalld" => Some(Firewall::Firewalld),
                _ => None,
            },
            free_bytes: value("free").parse::<u64>().map_or(u64::MAX, |kib| kib.saturating_mul(1024)),
            addresses: links.iter().map(|(address, _)| *address).collect(),
            doubtful: doubtful(&links, reached),
            reached,
            ssh_client: value("client").parse().ok(),
            firmware: value("firmware").to_owned(),
            member: None,
        }
    }

    /// The reason why skep's program cannot even examine the host.
    pub fn obstacle(&self) -> Option<String> {
        if !self.has_systemd {
            Some("it does not run Linux with systemd: install skep there by hand".to_owned())
        } else if !matches!(self.architecture.as_str(), "x86_64" | "aarch64") {
            Some(format!("its processor is {}, and skep needs x86_64 or aarch64", self.architecture))
        } else if self.rights == Rights::None {
            Some(format!("{} is not root and has no sudo: name root@HOST instead", self.user))
        } else if !self.can_provision && self.free_bytes < STAGING_BYTES {
            Some(format!("its disk is full: /var/lib has {} MiB left. Free at least 2 GiB", self.free_bytes >> 20))
        } else {
            None
        }
    }

    /// Sorts the findings of `skep doctor` on this host. One that is in a swarm already must not keep others out.
    pub fn judge(&self, findings: &[DoctorFinding], remarks: &mut Remarks) {
        if self.serves_web && self.program.is_none() && !self.has_dockerd {
            remarks.notes.push(format!(
                "{}: another program has the port 80 or 443, so your sites will not answer there: stop it",
                self.destination
            ));
        }
        for finding in findings.iter().filter(|finding| finding.state != DoctorState::Ok) {
            let check = finding.check.as_str();
            // The setup opens ufw and firewalld itself, and Docker's published ports pass all such rules.
            let is_opened = check == WEB_PORTS_CHECK && (self.firewall.is_some() || self.has_dockerd);
            if is_opened || check == "other engines" || (check == "ports of a swarm" && self.has_dockerd) {
                continue;
            }
            let is_fatal = finding.state == DoctorState::Fails
                && self.member.is_none()
                && !matches!(check, "DNS" | "certificates");
            let list = if is_fatal { &mut remarks.refusals } else { &mut remarks.notes };
            let sentence = format!(": {check}: {} ({})", finding.says, finding.advice);
            match list.iter_mut().find(|line| line.ends_with(&sentence)) {
                Some(line) => line.insert_str(line.len() - sentence.len(), &format!(", {}", self.destination)),
                None => list.push(format!("{}{sentence}", self.destination)),
            }
        }
    }
}

fn is_among(link: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| link.starts_with(beginning))
}

/// `links` has each address with its interface.
fn doubtful(links: &[(Ipv4Addr, &str)], reached: Option<IpAddr>) -> Vec<Ipv4Addr> {
    let is_doubtful = |(address, link): &&(Ipv4Addr, &str)| {
        // Such as the anchor address of DigitalOcean, which only the provider's router reaches.
        let is_alias = !is_public(*address) && links.iter().any(|other| other.1 == *link && is_public(other.0));
        // An owner who comes by the VPN will add the next host to it, too.
        let is_unused_vpn = is_among(link, &VPN_LINKS) && reached != Some(IpAddr::V4(*address));
        is_alias || is_unused_vpn || *link == "lo"
    };
    links.iter().filter(is_doubtful).map(|(address, _)| *address).collect()
}

/// Makes one word of a text, for a shell.
pub fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Reads the answer of a manager to `GET /info`.
pub fn swarm_id(info: &Info) -> &str {
    &info.swarm.cluster.id
}
