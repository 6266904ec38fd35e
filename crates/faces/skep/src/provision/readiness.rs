//! Runs the final checks of `skep setup` on a server. It listens on ports so that the user's machine can try to
//! connect, finds firewall rules that block those ports, and looks up a DNS name.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener};

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use skep_model::networking::doctor::Finding;
use skep_model::networking::network::GWBRIDGE_NETWORK_NAME;
use skep_model::services::service::Protocol;
use skep_net::Inbound;
use skep_provision::json::items;
use skep_provision::network::Port;
use skep_provision::readiness::{Holder, Lookup};

use super::engines::{Engine, shell};
use crate::daemon::BUILTIN_IMAGE;

const CONTAINER: &str = "skep-setup-lookup";

/// The kernel completes the connections to these listeners.
#[derive(Default)]
pub(super) struct HeldPorts(Vec<TcpListener>);

impl HeldPorts {
    /// Listens on these ports and no others. Returns the owners of those that are taken.
    pub(super) fn hold(&mut self, ports: &[u16]) -> anyhow::Result<BTreeMap<u16, Holder>> {
        self.0.clear();
        let mut holders = BTreeMap::new();
        for port in ports.iter().copied() {
            let both_versions = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port));
            match both_versions.or_else(|_| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))) {
                Ok(listener) => self.0.push(listener),
                Err(error) if error.kind() == ErrorKind::AddrInUse => _ = holders.insert(port, holder(port)),
                Err(error) => return Err(error).with_context(|| format!("cannot listen on port {port}")),
            }
        }
        Ok(holders)
    }
}

fn holder(port: u16) -> Holder {
    let sockets = shell(&format!("ss -Hltnp 'sport = {port}'")).unwrap_or_default();
    let is_in_container = |pid: u32| {
        std::fs::read_link(format!("/proc/{pid}/ns/pid")).ok() != std::fs::read_link("/proc/self/ns/pid").ok()
    };
    match processes(&sockets).min_by_key(|(name, _)| *name != "skep-proxy") {
        Some(("skep-proxy", _)) => Holder::Own,
        Some((name, pid)) if !name.starts_with("skep") => {
            if is_in_container(pid) {
                Holder::Own
            } else {
                Holder::Program(name.to_owned())
            }
        }
        _ => Holder::Published,
    }
}

/// Reads `users:(("nginx",pid=7,fd=6),…)` in the output of `ss`.
fn processes(sockets: &str) -> impl Iterator<Item = (&str, u32)> {
    sockets.split("(\"").skip(1).filter_map(|process| {
        let (name, rest) = process.split_once("\",pid=")?;
        Some((name, rest.split(',').next()?.parse().ok()?))
    })
}

pub(super) fn closing_rules(from: Option<Ipv4Addr>, ports: &[Port]) -> anyhow::Result<Vec<Finding>> {
    let [mut tcp, mut udp] =
        [Protocol::Tcp, Protocol::Udp].map(|protocol| Inbound { from, protocol, ports: Vec::new() });
    for port in ports {
        match *port {
            Port::Tcp(number) => tcp.ports.push(number),
            Port::Udp(number) => udp.ports.push(number),
        }
    }
    Ok([skep_net::closed_ports(&tcp)?, skep_net::closed_ports(&udp)?].concat())
}

/// Returns `None` if the daemon is too old to be asked.
pub(super) fn look_up(name: &str) -> anyhow::Result<Option<Lookup>> {
    let engine = Engine::of_host()?;
    let found = match engine.get(&format!("/skep/sites/addresses?domain={name}")) {
        Err(error) if matches!(error.downcast_ref(), Some(skep_client::Error::UnknownRequest(_))) => return Ok(None),
        found => {
            found.with_context(|| format!("its daemon has failed to look up {name} (see `journalctl -u skep`)"))?
        }
    };
    let has_word = |file: &str, word: &str| {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        text.lines().flat_map(|line| line.split('#').take(1).flat_map(str::split_whitespace)).any(|own| own == word)
    };
    Ok(Some(match items(&found) {
        [] if has_word("/etc/resolv.conf", "nameserver") => Lookup::DaemonFails,
        [] => Lookup::NoNameServer,
        // Containers do not get the host's file.
        _ if has_word("/etc/hosts", name) => Lookup::Found,
        _ => look_up_in_container(&engine, name)
            .map_or_else(|error| Lookup::ContainerFails(format!("{error:#}")), |()| Lookup::Found),
    }))
}

/// The container has the resolver and the way out that tasks have.
fn look_up_in_container(engine: &Engine, name: &str) -> anyhow::Result<()> {
    let post = |path: String| engine.call("POST", &path, &Value::Null);
    let remove = || engine.call("DELETE", &format!("/containers/{CONTAINER}?force=1"), &Value::Null);
    // An interrupted setup may have left it.
    let _ = remove();
    // The daemon makes this image itself.
    post(format!("/images/create?fromImage={BUILTIN_IMAGE}"))?;
    let container = json!({
        "Image": BUILTIN_IMAGE,
        "Cmd": ["--look-up", name],
        "HostConfig": { "NetworkMode": GWBRIDGE_NETWORK_NAME },
    });
    engine.call("POST", &format!("/containers/create?name={CONTAINER}"), &container)?;
    let ended =
        post(format!("/containers/{CONTAINER}/start")).and_then(|_| post(format!("/containers/{CONTAINER}/wait")));
    remove()?;
    let status = &ended?["StatusCode"];
    ensure!(*status == 0, "it has ended with status {status}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_processes_of_a_socket_are_read() {
        let line = r#"LISTEN 0 511 0.0.0.0:80 0.0.0.0:* users:(("nginx",pid=8,fd=6),("my server",pid=7,fd=6))"#;
        assert_eq!(Vec::from_iter(processes(line)), [("nginx", 8), ("my server", 7)]);
    }
}
