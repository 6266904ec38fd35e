//! The DNS names that a container can resolve. Each query is answered from the current names on the container's
//! networks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, Instant};

use skep_model::NetworkId;
use skep_model::networking::dns::{Answer, Question, Zone};
use skep_model::networking::network::GWBRIDGE_NETWORK_NAME;
use skep_model::worker::sandbox::{SandboxRequest, parse_link};
use skep_os::file::text_or_empty;
use skep_os::{locked, read_locked, write_locked};

use super::files::{ResolvConf, upstream_servers};
use super::record::Record;
use crate::bridge::Stored;
use crate::config::{AnswerFn, NetConfig};
use crate::dns::Names;

/// Time after which a changed `resolv.conf` of the host is noticed.
const RESOLV_CONF_AGE: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Zones {
    by_network: RwLock<BTreeMap<NetworkId, Arc<Zone>>>,
}

impl Zones {
    pub(crate) fn set(&self, network: NetworkId, zone: Zone) {
        write_locked(&self.by_network).insert(network, Arc::new(zone));
    }

    pub(crate) fn forget(&self, network: &NetworkId) {
        write_locked(&self.by_network).remove(network);
    }

    fn of(&self, networks: &[NetworkId]) -> Vec<Arc<Zone>> {
        let by_network = read_locked(&self.by_network);
        networks.iter().filter_map(|network| by_network.get(network)).map(Arc::clone).collect()
    }
}

/// Names on a network of this host. The default bridge has none, nor has `docker_gwbridge`, which tasks of unrelated
/// services share.
pub(crate) fn zone_of(stored: &Stored) -> Zone {
    let mut zone =
        Zone { network_name: stored.name().to_owned(), internal: stored.network.spec.internal, ..Zone::default() };
    if stored.is_default_bridge() || stored.name() == GWBRIDGE_NETWORK_NAME {
        return zone;
    }
    for endpoint in stored.network.endpoints.values() {
        for name in &endpoint.dns_names {
            zone.names.entry(name.to_lowercase()).or_default().extend(endpoint.ipv4());
        }
        let Some(address) = endpoint.ipv4() else {
            zone.ipv6_only.extend(endpoint.address6.map(|six| (six.addr(), endpoint.dns_names.clone())));
            continue;
        };
        zone.ipv6.extend(endpoint.address6.map(|six| (address, six.addr())));
        zone.addresses.entry(address).or_default().extend(endpoint.dns_names.first().cloned());
    }
    zone
}

/// The host's resolver configuration, read again every few seconds: a laptop may change networks while its containers
/// run.
#[derive(Debug)]
pub(crate) struct HostResolv {
    path: PathBuf,
    resolved: PathBuf,
    /// Settings from the daemon's own options, which replace the host's.
    overrides: ResolvConf,
    read: Mutex<Option<Read>>,
}

#[derive(Clone, Debug)]
struct Read {
    when: Instant,
    host: ResolvConf,
    direct: ResolvConf,
}

impl HostResolv {
    pub(crate) fn new(config: &NetConfig) -> Self {
        let (servers, search, options) = (&config.dns, &config.dns_search, &config.dns_options);
        Self {
            path: config.resolv_conf.clone(),
            resolved: config.resolved_conf.clone(),
            overrides: ResolvConf { servers: servers.clone(), search: search.clone(), options: options.clone() },
            read: Mutex::new(None),
        }
    }

    /// Settings from the daemon's own options.
    pub(crate) fn overrides(&self) -> &ResolvConf {
        &self.overrides
    }

    /// Configuration for queries from the host's namespace.
    pub(crate) fn get(&self) -> ResolvConf {
        self.read().host
    }

    /// Configuration for queries from other namespaces. If the host uses systemd-resolved, it has the servers behind
    /// that.
    pub(crate) fn direct(&self) -> ResolvConf {
        self.read().direct
    }

    fn read(&self) -> Read {
        let mut read = locked(&self.read);
        if let Some(read) = read.as_ref().filter(|read| read.when.elapsed() < RESOLV_CONF_AGE) {
            return read.clone();
        }
        let parse = |path: &Path| ResolvConf::parse(&text_or_empty(path));
        let host = parse(&self.path);
        let direct = if host.uses_systemd_resolved() { parse(&self.resolved) } else { host.clone() };
        let ResolvConf { servers, search, options } = &self.overrides;
        let with_overrides = |conf: ResolvConf| conf.with(servers, search, options);
        read.insert(Read { when: Instant::now(), host: with_overrides(host), direct: with_overrides(direct) }).clone()
    }
}

/// Networks and links that a container resolves names by.
#[derive(Debug)]
pub(crate) struct Reach {
    networks: Vec<NetworkId>,
    /// Names of linked containers, by the container's own name for each.
    links: BTreeMap<String, String>,
}

impl From<&Record> for Reach {
    fn from(record: &Record) -> Self {
        let links = record.request.endpoints.iter().flat_map(|endpoint| &endpoint.links);
        let links = links.filter_map(|link| parse_link(link).ok());
        Self {
            networks: record.name_networks(),
            links: links.map(|(name, alias)| (alias.to_lowercase(), name.to_lowercase())).collect(),
        }
    }
}

/// Source of the names for pods on the host's network.
pub(crate) struct HostNames {
    pub(crate) zones: Arc<Zones>,
    pub(crate) network: NetworkId,
    pub(crate) answer: AnswerFn,
    pub(crate) host: Arc<HostResolv>,
}

impl Names for HostNames {
    fn answer(&self, question: &Question) -> Answer {
        let zones = self.zones.of(std::slice::from_ref(&self.network));
        (self.answer)(&zones.iter().map(AsRef::as_ref).collect::<Vec<_>>(), question)
    }

    fn upstreams(&self) -> Vec<IpAddr> {
        self.host.get().servers.iter().filter_map(|server| server.parse().ok()).collect()
    }
}

/// Source of one container's names.
pub(crate) struct ContainerNames {
    pub(crate) zones: Arc<Zones>,
    pub(crate) reach: RwLock<Reach>,
    pub(crate) answer: AnswerFn,
    pub(crate) host: Arc<HostResolv>,
    pub(crate) request: SandboxRequest,
}

impl ContainerNames {
    pub(crate) fn set_reach(&self, reach: Reach) {
        *write_locked(&self.reach) = reach;
    }
}

impl Names for ContainerNames {
    fn answer(&self, question: &Question) -> Answer {
        let reach = read_locked(&self.reach);
        let zones = self.zones.of(&reach.networks);
        let linked = match question {
            Question::A(alias) => reach.links.get(alias).cloned().map(Question::A),
            Question::Aaaa(alias) => reach.links.get(alias).cloned().map(Question::Aaaa),
            _ => None,
        };
        (self.answer)(&zones.iter().map(AsRef::as_ref).collect::<Vec<_>>(), linked.as_ref().unwrap_or(question))
    }

    fn upstreams(&self) -> Vec<IpAddr> {
        upstream_servers(&self.host.get(), &self.request)
    }
}
