//! `skep version`: the versions of this program and of the swarm's hosts.

use clap::Args;
use serde::Serialize;
use skep_api::node::Node;

use crate::api::Api;
use crate::context::{DEFAULT_HOST, Daemon};
use crate::format::Format;
use crate::output::Line;

#[derive(Args)]
pub struct Version {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    daemon: Daemon,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Versions {
    client: &'static str,
    hosts: Vec<HostVersion>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HostVersion {
    name: String,
    version: String,
}

impl Version {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let api = Api::of(&self.daemon)?;
        let (nodes, error) = match api.get::<Vec<Node>>("/nodes").await {
            Ok(nodes) => (nodes, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let of_node = |Node { description, .. }| HostVersion {
            name: description.hostname,
            version: description.engine.engine_version,
        };
        let mut versions =
            Versions { client: env!("CARGO_PKG_VERSION"), hosts: nodes.into_iter().map(of_node).collect() };
        versions.hosts.sort_by(|one, other| one.name.cmp(&other.name));
        let mut lines = vec![Line::text(&format!("This client: {}", versions.client))];
        lines.extend(versions.hosts.iter().map(|host| Line::text(&format!("{}: {}", host.name, host.version))));
        self.format.report_lines(&versions, &lines)?;
        match error {
            // A new laptop has no swarm yet, and a worker cannot list the nodes.
            Some(error) if api.client.host != DEFAULT_HOST => Err(error.context("the hosts' versions are not known")),
            _ => Ok(()),
        }
    }
}
