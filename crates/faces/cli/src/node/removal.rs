//! `skep node rm`: removes a node in one step, where the docker CLI needs a demotion and `--force`.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::ensure;
use clap::Args;
use skep_model::monitoring::overview::VolumeRow;
use skep_provision::dead_node;

use super::{POLL_PERIOD, inspect, progress, update};
use crate::api::{Api, PATIENCE};
use crate::complete;
use crate::consent::{self, Consent};

#[derive(Args)]
pub struct Removal {
    /// Hostname or id of the node
    #[arg(add = complete::nodes())]
    node: String,
    #[command(flatten)]
    consent: Consent,
}

impl Removal {
    pub(super) async fn run(self, api: &Api) -> anyhow::Result<()> {
        let node = inspect(api, &self.node).await?;
        let name = &node.description.hostname;
        ensure!(
            crate::listing::swarm_info(api).await?.node_id != node.id,
            "skep reaches the swarm through {name}: first run `skep login ssh://USER@HOST` for another manager"
        );
        let is_empty = async || {
            anyhow::Ok(node.spec.availability == "drain" && progress(api, &node, &[]).await?.remaining.is_empty())
        };
        ensure!(
            node.status.state == "down" || is_empty().await?,
            "{name} is not down, and may have tasks or data: `skep node drain {name}` moves them first"
        );

        let volumes: Vec<VolumeRow> = api.get("/skep/volumes").await?;
        let sites: BTreeMap<String, Vec<String>> = api.get("/skep/sites").await?;
        let mut steps = dead_node::volume_steps(&volumes, &node.id);
        steps.extend(dead_node::dns_step(sites.values().flatten(), name));
        let mut sentences = vec![format!("This removes {name} from the swarm. Only `skep setup` adds it again.")];
        sentences.extend(steps.iter().map(|step| format!("  {step}")));
        consent::explain(&sentences);
        if !self.consent.force {
            consent::ask()?;
        }

        update(api, &node.id, |spec| "worker".clone_into(&mut spec.role)).await?;
        let was_manager = node.spec.role == "manager" || node.manager_status.is_some();
        let began = Instant::now();
        // A manager can be removed only after it has left the quorum.
        while let Err(error) = api.call("DELETE", &format!("/nodes/{}?force=1", node.id), Vec::new()).await {
            ensure!(was_manager && began.elapsed() < PATIENCE, error);
            tokio::time::sleep(POLL_PERIOD).await;
        }
        println!("{name}");
        Ok(())
    }
}
