//! Implements `docker run --link` on the default bridge. A container gets the linked container's names in `/etc/hosts`,
//! and that container's ports and variables in its environment.
//!
//! On other networks, the embedded DNS server resolves the link's alias instead.

use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_model::containers::container::HostConfig;
use skep_model::worker::sandbox::{Sandbox, parse_link};

use super::Engine;
use crate::container::{ContainerRecord, NetworkChoice};
use crate::error::{EngineError, Result};
use crate::handle::Container;

/// A running container, under the name that another one gave it.
pub(super) struct Linked {
    /// `/web/database`
    path: String,
    alias: String,
    address: Ipv4Addr,
    record: Arc<ContainerRecord>,
}

impl Engine {
    /// Checks the links of a new container. On the default bridge, replaces each target's name by its id, so that the
    /// link survives a rename.
    pub(super) fn resolve_links(&self, host: &mut HostConfig) -> Result<()> {
        if host.links.is_empty() {
            return Ok(());
        }
        let refused = match NetworkChoice::of(host) {
            NetworkChoice::Host => Some("host type networking"),
            NetworkChoice::Container(_) => Some("container type network"),
            _ => None,
        };
        if let Some(mode) = refused {
            return Err(EngineError::Invalid(format!(
                "conflicting options: {mode} can't be used with links. This would result in undefined behavior"
            )));
        }
        let by_id = on_default_bridge(host);
        for link in &mut host.links {
            let (name, alias) = parse_link(link).map_err(EngineError::Invalid)?;
            if by_id {
                let linked = self
                    .find(name)
                    .map_err(|error| EngineError::Invalid(format!("could not get container for {name}: {error}")))?;
                *link = format!("{}:{alias}", linked.id);
            }
        }
        Ok(())
    }

    /// `docker rm --link web/database`. The names stay in a running container until it restarts, as in Docker.
    pub fn remove_link(&self, path: &str) -> Result<()> {
        let Some((owner, alias)) = path.trim_start_matches('/').split_once('/') else {
            self.find(path)?;
            return Err(EngineError::Conflict(
                "Conflict, cannot remove the default link name of the container".to_owned(),
            ));
        };
        let owner = self.find(owner)?;
        let is_meant = |link: &String| link.split_once(':').is_some_and(|(_, name)| name == alias);
        if !owner.record().host_config.links.iter().any(is_meant) {
            return Err(EngineError::NoSuchContainer(path.to_owned()));
        }
        owner.update(|record| record.host_config.links.retain(|link| !is_meant(link))).map(drop)
    }

    /// Returns the names that links give to containers, such as `/web/database`, each with its container's id.
    pub fn link_names(&self) -> Vec<(skep_model::ContainerId, String)> {
        let mut names = Vec::new();
        for owner in self.containers() {
            let record = owner.record();
            names.extend(self.links(&record).map(|(linked, path)| (linked.id.clone(), path)));
        }
        names
    }

    pub(super) fn find_by_link(&self, key: &str) -> Option<Arc<Container>> {
        let (owner, alias) = key.trim_start_matches('/').split_once('/')?;
        let owner = self.find(owner).ok()?.record();
        let wanted = format!("/{}/{alias}", owner.name);
        let (linked, _) = self.links(&owner).find(|(_, path)| *path == wanted)?;
        self.find(linked.id.as_str()).ok()
    }

    /// Returns the record with links as an inspection shows them: `/db:/web/database`.
    pub(super) fn with_shown_links(&self, record: Arc<ContainerRecord>) -> Arc<ContainerRecord> {
        if record.host_config.links.is_empty() || !on_default_bridge(&record.host_config) {
            return record;
        }
        let links = self.links(&record).map(|(linked, path)| format!("/{}:{path}", linked.name)).collect();
        let mut record = ContainerRecord::clone(&record);
        record.host_config.links = links;
        Arc::new(record)
    }

    fn links(&self, record: &ContainerRecord) -> impl Iterator<Item = (Arc<ContainerRecord>, String)> {
        let links = if on_default_bridge(&record.host_config) { &record.host_config.links[..] } else { &[] };
        links.iter().filter_map(|link| {
            let (id, alias) = link.split_once(':')?;
            Some((self.find(id).ok()?.record(), format!("/{}/{alias}", record.name)))
        })
    }

    /// Returns the linked containers. All must be running.
    pub(super) fn linked(&self, record: &ContainerRecord) -> Result<Vec<Linked>> {
        self.links(record)
            .map(|(linked, path)| {
                if !linked.state.status.is_alive() {
                    let text = format!("Cannot link to a non running container: /{} AS {path}", linked.name);
                    return Err(EngineError::Internal(text));
                }
                let address = linked.sandbox.as_ref().and_then(bridge_address).ok_or_else(|| {
                    EngineError::Internal(format!("container {} not attached to default bridge network", linked.id))
                })?;
                let alias = path.rsplit('/').next().unwrap_or_default().to_owned();
                Ok(Linked { path, alias, address, record: linked })
            })
            .collect()
    }

    /// Writes the new address of a started container to the `/etc/hosts` of those that have a link to it.
    pub(super) fn update_linking(&self, started: &ContainerRecord) {
        for container in self.containers() {
            let record = container.record();
            let is_linked = record.host_config.links.iter().any(|link| link.starts_with(started.id.as_str()));
            if !is_linked || !record.state.status.is_alive() {
                continue;
            }
            let links = match self.linked(&record) {
                Ok(links) => links,
                Err(error) => {
                    tracing::warn!(container.id = %record.id, %error, "could not write a linked container's new address to the hosts file");
                    continue;
                }
            };
            for linked in links.iter().filter(|linked| linked.record.id == started.id) {
                // Written in place, because the file is mounted in the container.
                let update = std::fs::read_to_string(&record.hosts_path)
                    .and_then(|text| std::fs::write(&record.hosts_path, linked.update_hosts(&text)));
                if let Err(error) = update {
                    tracing::warn!(container.id = %record.id, %error, "could not write a linked container's new address to the hosts file");
                }
            }
        }
    }
}

impl Linked {
    /// Names of the container, as in moby: the alias first.
    fn names(&self) -> String {
        let Self { alias, record, .. } = self;
        let name = if record.name == *alias { String::new() } else { format!(" {}", record.name) };
        format!("{alias} {}{name}", record.config.hostname)
    }

    pub(super) fn hosts_line(&self) -> String {
        format!("{}\t{}\n", self.address, self.names())
    }

    fn update_hosts(&self, text: &str) -> String {
        let names = self.names();
        let is_own = |line: &str| line.split_once('\t').is_some_and(|(_, of)| of == names);
        text.lines().map(|line| if is_own(line) { self.hosts_line() } else { format!("{line}\n") }).collect()
    }

    /// Variables in moby's form (`daemon/links`).
    pub(super) fn environment(&self) -> Vec<String> {
        let prefix = self.alias.to_uppercase().replace('-', "_");
        let config = &self.record.config;
        let mut ports: Vec<(u16, &str)> = config
            .exposed_ports
            .keys()
            .filter_map(|port| port.split_once('/'))
            .filter_map(|(n, p)| Some((n.parse().ok()?, p)))
            .collect();
        ports.sort_by_key(|(number, protocol)| (*number, *protocol != "tcp"));
        let url = |(number, protocol): (u16, &str)| format!("{protocol}://{}:{number}", self.address);
        let of = |(number, protocol): (u16, &str)| format!("{prefix}_PORT_{number}_{}", protocol.to_uppercase());
        let mut env: Vec<String> =
            ports.first().map(|port| format!("{prefix}_PORT={}", url(*port))).into_iter().collect();
        for range in ports.chunk_by(|a, b| b.0 <= a.0 + 1).filter(|range| range.len() > 2) {
            let first = range[0];
            let last = range[range.len() - 1];
            env.extend([
                format!("{}_START={}", of(first), url(first)),
                format!("{}_PORT_START={}", of(first), first.0),
                format!("{}_END={}", of(first), url(last)),
                format!("{}_PORT_END={}", of(first), last.0),
            ]);
        }
        for port in ports {
            let name = of(port);
            env.extend([
                format!("{name}={}", url(port)),
                format!("{name}_ADDR={}", self.address),
                format!("{name}_PORT={}", port.0),
                format!("{name}_PROTO={}", port.1),
            ]);
        }
        env.push(format!("{prefix}_NAME={}", self.path));
        let own = config.env.iter().filter(|e| e.contains('=') && !e.starts_with("HOME=") && !e.starts_with("PATH="));
        env.extend(own.map(|variable| format!("{prefix}_ENV_{variable}")));
        env
    }
}

fn on_default_bridge(host: &HostConfig) -> bool {
    NetworkChoice::of(host) == NetworkChoice::DefaultBridge
}

fn bridge_address(sandbox: &Sandbox) -> Option<Ipv4Addr> {
    sandbox.endpoints.iter().find(|e| e.network_name == "bridge")?.ipv4()
}
