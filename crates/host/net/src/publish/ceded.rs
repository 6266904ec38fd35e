//! Stores the list of *ceded* ports: published ports that a service or a container has handed over to the built-in
//! proxy.
//!
//! A restarted daemon publishes the ports of the running containers again. Without the list, the daemon would take the
//! ceded ports away from the running proxy.

use std::io;
use std::path::Path;

use skep_model::routing::take_over::CededPorts;

const FILE: &str = "ceded-ports.json";

pub(crate) fn save(exec_root: &Path, ceded: &CededPorts) -> io::Result<()> {
    std::fs::write(exec_root.join(FILE), serde_json::to_vec(&(&ceded.owner, &ceded.ports, ceded.keeps_rules))?)
}

/// Without a readable file the containers keep their ports until the next plan.
pub(crate) fn load(exec_root: &Path) -> CededPorts {
    let stored = std::fs::read(exec_root.join(FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    stored.map_or_else(CededPorts::default, |(owner, ports, keeps_rules)| CededPorts { owner, ports, keeps_rules })
}
