//! `skep node ls`, `service ls`, `secret ls` and `config ls`, for a laptop without the docker CLI.

use serde::Deserialize;
use serde_json::json;
use skep_api::node::Node;
use skep_api::swarm::SwarmInfo;
use skep_model::monitoring::overview::{BlobRow, NodeRow, Overview, ServiceRow, each};

use crate::api::Api;
use crate::format::List;

/// Returns the swarm as the dashboard gets it.
pub(crate) async fn overview(api: &Api) -> anyhow::Result<Overview> {
    let line = api.lines("/skep/watch?focus=").await?.next_line().await?.unwrap_or_default();
    Ok(serde_json::from_str(line.trim_start_matches("data:"))?)
}

/// Returns the place in its swarm of the daemon that answers.
pub(crate) async fn swarm_info(api: &Api) -> anyhow::Result<SwarmInfo> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Info {
        #[serde(default)]
        swarm: SwarmInfo,
    }
    Ok(api.get::<Info>("/info").await?.swarm)
}

pub(crate) async fn nodes(api: &Api, list: &List) -> anyhow::Result<()> {
    let overview = overview(api).await?;
    let mut nodes = Vec::from_iter(each(&overview.nodes));
    nodes.sort_by_key(|(_, node)| &node.name);
    let described: Vec<Node> = api.get("/nodes").await?;
    let row = |(id, node): (&String, &NodeRow)| {
        let description = described.iter().find(|other| other.id == *id).map(|node| &node.description);
        json!({
            "ID": id,
            "Name": node.name,
            "State": node.state,
            "Availability": node.availability,
            "Role": if node.leader { "leader" } else { &node.role },
            "Address": node.address,
            "Version": description.map_or("", |description| &description.engine.engine_version),
        })
    };
    list.print(&["Name", "State", "Availability", "Role", "Address", "Version"], nodes.into_iter().map(row))
}

pub(crate) async fn services(api: &Api, list: &List) -> anyhow::Result<()> {
    let overview = overview(api).await?;
    let mut services = Vec::from_iter(each(&overview.services));
    services.sort_by_key(|(_, service)| &service.name);
    let row = |(id, service): (_, &ServiceRow)| {
        json!({
            "ID": id,
            "Name": service.name,
            "Stack": service.stack,
            "State": service.health.state,
            "Reason": service.health.summary,
            "Mode": service.mode,
            "Tasks": format!("{}/{}", service.running, service.desired),
            "Image": service.image,
            "Ports": service.ports,
        })
    };
    list.print(&["Name", "State", "Mode", "Tasks", "Image", "Ports"], services.into_iter().map(row))
}

/// `kind` is `secret` or `config`.
pub(crate) async fn blobs(api: &Api, kind: &str, list: &List) -> anyhow::Result<()> {
    let row = |blob: BlobRow| {
        json!({
            "ID": blob.id,
            "Name": blob.name,
            "Version": blob.version,
            "Stack": blob.stack,
            "Updated": crate::time::relative(&blob.updated_at),
            "Services": blob.services.join(", "),
        })
    };
    let blobs: Vec<BlobRow> = api.get(&format!("/skep/{kind}s")).await?;
    list.print(&["Name", "Version", "Updated", "Services"], blobs.into_iter().map(row))
}
