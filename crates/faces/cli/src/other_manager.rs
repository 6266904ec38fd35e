//! Fails over to another manager. The CLI stores one manager's address for each swarm. When a command finds that
//! manager down, later commands go to another manager of the same swarm.
//!
//! The failed command is not repeated. The dead manager may have carried it out, and some commands are meant for one
//! particular host.

use std::time::Duration;

use futures_util::future::join_all;
use skep_provision::docker::{Info, Node, parse, parse_list};
use skep_provision::host::swarm_id;
use skep_provision::setup::newest_change;

use crate::api::{Api, block_on};
use crate::known_swarms::{KnownSwarm, KnownSwarms};

const PROBE_LIMIT: Duration = Duration::from_secs(15);
const PROBE_OPTIONS: [&str; 3] = ["BatchMode=yes", "ConnectTimeout=10", "LogLevel=QUIET"];

/// Looks for a manager that answers, and stores it. Returns what the user must know.
pub(crate) fn switch() -> Option<String> {
    let name = crate::context::USED_SWARM.get()?;
    let swarm = KnownSwarms::read().ok()?.swarms.remove(name).filter(|swarm| swarm.url.starts_with("ssh://"))?;
    let urls = std::iter::once(&swarm.url).chain(swarm.hosts.iter().filter(|url| **url != swarm.url));
    let probes = urls.map(|url| probe(name, KnownSwarm { url: url.clone(), ..swarm.clone() }));
    let answers = Vec::from_iter(block_on(async { Ok(join_all(probes).await) }).ok()?.into_iter().flatten());
    if answers.iter().any(|(found, _)| found.url == swarm.url) {
        return None;
    }
    let Some((found, _)) = answers.into_iter().max_by_key(|(_, nodes)| newest_change(nodes)) else {
        return Some(format!("If that manager is down, name another: `skep login ssh://USER@MANAGER --name {name}`."));
    };

    let advice = format!(
        "{} is down or no manager, so {name} is now reached at {}. Run the command again.",
        swarm.url, found.url
    );
    let mut known = KnownSwarms::read().ok()?;
    crate::context::insert(&mut known, name, found).and_then(|()| known.write()).ok()?;
    Some(advice)
}

/// Returns the swarm and its nodes, if its URL leads to one of its managers. The host may be in another swarm by now.
async fn probe(name: &str, swarm: KnownSwarm) -> Option<(KnownSwarm, Vec<Node>)> {
    let mut api = Api::new(swarm.client(name).ok()?).ok()?;
    api.client.ssh_options.extend(PROBE_OPTIONS.map(str::to_owned));
    let answers = async { tokio::try_join!(api.get("/info"), api.get("/nodes")) };
    let (info, nodes) = tokio::time::timeout(PROBE_LIMIT, answers).await.ok()?.ok()?;
    let (info, nodes) = (parse::<Info>("/info", &info).ok()?, parse_list("/nodes", &nodes).ok()?);
    (swarm_id(&info) == swarm.id).then_some((swarm, nodes))
}
