//! `skep bench-workers`: runs many simulated workers in one process, for benchmarks of large swarms. Each worker has
//! its own key, session and gossip port; only the container engine and the kernel are simulated.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use skep_node::{JoinRequest, Node, NodeConfig, NodeError};
use tokio::task::JoinSet;

#[derive(Debug, clap::Args)]
pub(crate) struct Flags {
    /// Address of a manager
    #[arg(long)]
    manager: String,
    /// Join token for workers
    #[arg(long)]
    token: String,
    /// Address of the first worker. The others follow it, and all must be local addresses
    #[arg(long)]
    first: Ipv4Addr,
    /// Number of workers
    #[arg(long)]
    count: u32,
    /// Folder for the workers' files
    #[arg(long)]
    folder: PathBuf,
}

/// Joins all workers at once, and runs them until the process is killed.
pub(crate) fn run(flags: &Flags) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).enable_all().build()?;
    // Sessions get a thread of their own, as in the daemon, so that tasks cannot delay them.
    let cluster = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    runtime.block_on(async {
        let mut joins = JoinSet::new();
        for number in 0..flags.count {
            let address =
                flags.first.to_bits().checked_add(number).context("too many workers for the first address")?;
            let address = Ipv4Addr::from_bits(address).to_string();
            let folder = flags.folder.join(&address);
            let name = format!("worker-{}", address.replace('.', "-"));
            let request = JoinRequest {
                listen_addr: address.clone(),
                advertise_addr: address,
                remote_addrs: vec![flags.manager.clone()],
                join_token: flags.token.clone(),
                ..JoinRequest::default()
            };
            let mut config = NodeConfig::new(folder.join("data"), folder.join("run"), name.as_str());
            config.runtimes.cluster = cluster.handle().clone();
            joins.spawn(join(config, request));
        }
        let mut workers = Vec::new();
        while let Some(joined) = joins.join_next().await {
            workers.push(joined?.context("a worker cannot join")?);
        }
        std::future::pending().await
    })
}

async fn join(config: NodeConfig, request: JoinRequest) -> Result<Node, NodeError> {
    let node = Node::start_stand_in(config).await?;
    match node.swarm_join(request).await {
        // After this timeout the join goes on in the background.
        Ok(()) | Err(NodeError::JoinTimeout) => Ok(node),
        Err(error) => Err(error),
    }
}
