//! Completes the names of objects in a shell, by asking the daemon.

use std::time::Duration;

use clap_complete::{ArgValueCandidates, CompletionCandidate};
use serde::de::DeserializeOwned;
use skep_api::node::Node;
use skep_model::overview::{Overview, each};
use skep_model::text::plain;

use crate::api::{Api, block_on};
use crate::context::Daemon;

/// A shell waits for it, and an error just means no names.
fn ask(names: impl AsyncFnOnce(Api) -> anyhow::Result<Vec<String>>) -> Vec<CompletionCandidate> {
    // bash splits words at these two.
    let line = Vec::from_iter(std::env::args()).join(" ").replace(" : ", ":").replace(" @ ", "@").replace('=', " ");
    let flag =
        |names: [&str; 2]| line.split_whitespace().skip_while(|word| !names.contains(word)).nth(1).map(str::to_owned);
    let daemon = Daemon { host: flag(["-H", "--host"]), context: flag(["-c", "--context"]) };
    let found = block_on(async { tokio::time::timeout(Duration::from_secs(3), names(Api::of(&daemon)?)).await? });
    found.into_iter().flatten().map(Into::into).collect()
}

/// The name of each item of a list.
pub(crate) fn names<T: DeserializeOwned + 'static>(path: &'static str, name: fn(T) -> String) -> ArgValueCandidates {
    ArgValueCandidates::new(move || {
        ask(async |api| Ok(api.get::<Vec<T>>(path).await?.into_iter().map(|item| plain(&name(item))).collect()))
    })
}

pub(crate) fn nodes() -> ArgValueCandidates {
    names("/nodes", |node: Node| node.description.hostname)
}

pub(crate) fn tasks() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        ask(async |api| {
            let line = api.lines("/skep/watch").await?.next_line().await?.unwrap_or_default();
            let overview: Overview = serde_json::from_str(line.trim_start_matches("data:"))?;
            Ok(each(&overview.tasks).map(|(_, task)| plain(&task.name)).collect())
        })
    })
}
