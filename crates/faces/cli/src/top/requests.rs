//! The API requests that `skep top` sends. Their results come back as [`News`] messages.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context;
use futures_util::StreamExt;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use skep_api::ObjectVersion;
use skep_api::backup::{BackupRequest, RestoreRequest, RunStarted};
use skep_api::node::Node;
use skep_api::swarm::Swarm;
use skep_model::monitoring::overview::LogLine;
use tokio::io::{AsyncBufRead, Lines};
use tokio::sync::mpsc::Sender;
use tokio::sync::watch::Receiver;
use tokio::time::{sleep, timeout};

use super::pages::{Action, Page, snapshot};
use super::row::{Kind, Row, Target, bytes};
use super::state::News;
use super::{details, timeline};
use crate::api::{Api, escaped, on_node};
use crate::volume::{self, DestructiveCommand, backups, runs};
use crate::{explain, schedule, service, swarm, tunnel};

pub(super) const WATCH: &str = "/skep/watch?focus=";
/// The daemon sends a message every 10 seconds.
const SILENCE: Duration = Duration::from_secs(30);
/// sshd refuses more than ten sessions at once.
const PARALLEL_NODES: usize = 6;

fn failure(error: anyhow::Error) -> News {
    News::Notice(format!("{error:#}"))
}

/// Follows the first connection, and makes a new one whenever the last has ended.
pub(super) async fn watch(
    api: Api,
    first: Lines<impl AsyncBufRead + Unpin>,
    mut focus: Receiver<String>,
    news: Sender<News>,
) {
    let mut first = Some(first);
    loop {
        let path = format!("{WATCH}{}", *focus.borrow_and_update());
        let connection = async {
            if let Some(lines) = first.take() {
                follow(lines, &news).await;
            } else if let Ok(Ok(lines)) = timeout(SILENCE, api.lines(&path)).await {
                follow(lines, &news).await;
            }
        };
        tokio::select! {
            () = connection => {}
            Ok(()) = focus.changed() => continue,
        }
        if news.send(News::Disconnected).await.is_err() {
            return;
        }
        sleep(Duration::from_secs(2)).await;
    }
}

async fn follow(mut lines: Lines<impl AsyncBufRead + Unpin>, news: &Sender<News>) -> Option<()> {
    let mut wrap: fn(_) -> News = News::Whole;
    loop {
        if let Some(json) = timeout(SILENCE, lines.next_line()).await.ok()?.ok()??.strip_prefix("data:") {
            news.send(wrap(serde_json::from_str(json).ok()?)).await.ok()?;
            wrap = News::Difference;
        }
    }
}

pub(super) async fn load(api: Api, page: Page, news: Sender<News>) {
    let lines = match page {
        Page::Explain(of) => explain::fetch(&api, &of.id).await.map(|it| explain::lines(&it)),
        // A refusal can be longer than the line for notices.
        Page::Preview(action, of, input) => {
            preview(&api, action, &of, input.trim()).await.or_else(|error| Ok(vec![format!("{error:#}")]))
        }
        Page::Inspect(of) => details::inspect(&api, &of).await,
        Page::Events => details::events(&api, &news).await.map(|()| Vec::new()),
        Page::Timeline(of) => timeline::follow(&api, of, &news).await.map(|()| Vec::new()),
        Page::Decisions(of) => details::decisions(&api, &of, &news).await.map(|()| Vec::new()),
        Page::Secrets => details::blobs(&api, &news).await.map(|()| Vec::new()),
        Page::Rollout(of) => details::rollout(&api, &of, &news).await.map(|()| Vec::new()),
        Page::History(of) => details::history(&api, &of, &news).await.map(|()| Vec::new()),
        Page::Join => join_commands(&api).await,
        Page::Logs(of) => logs(&api, &of, &news).await.map(|()| Vec::new()),
        Page::Snapshots(of) => snapshots(&api, of, &news).await.map(|()| Vec::new()),
        Page::Containers => on_all_nodes(&api, "/containers/json?all=1", container, &news).await.map(|()| Vec::new()),
        Page::Images => on_all_nodes(&api, "/images/json", image, &news).await.map(|()| Vec::new()),
        _ => return,
    };
    let _ = news.send(lines.map_or_else(failure, |lines| News::Rows(lines.into_iter().map(Row::text).collect()))).await;
}

/// Returns the change of a volume that an action stands for, if it gives data up.
fn destructive_command(action: Action, node: &str) -> Option<DestructiveCommand> {
    match action {
        Action::PromoteCopy => Some(DestructiveCommand::Promote { node: node.to_owned(), copy: None }),
        Action::Forget => Some(DestructiveCommand::Forget),
        Action::Undo => Some(DestructiveCommand::Undo { copy: None }),
        Action::DiscardCopies => Some(DestructiveCommand::Discard { node: node.to_owned(), copy: None }),
        _ => None,
    }
}

async fn snapshots(api: &Api, of: Option<Target>, news: &Sender<News>) -> anyhow::Result<()> {
    let found = backups::snapshots(api, of.map(|volume| volume.id).as_slice(), None).await?;
    news.send(News::Rows(found.snapshots.iter().rev().map(snapshot).collect())).await?;
    anyhow::ensure!(found.problems.is_empty(), found.problems.join(" "));
    Ok(())
}

/// The request names the snapshot, so it restores what its preview has described.
async fn restore(api: &Api, action: Action, of: &Target, name: &str, dry_run: bool) -> anyhow::Result<RunStarted> {
    anyhow::ensure!(action == Action::Restore || !name.is_empty(), "The new volume needs a name.");
    let request = RestoreRequest {
        volume: of.name.clone(),
        snapshot: of.id.clone(),
        new_name: name.to_owned(),
        dry_run,
        ..RestoreRequest::default()
    };
    backups::request_restore(api, &request).await
}

/// Returns the result of a backup or restore, once it has ended.
async fn await_run(api: &Api, started: RunStarted, news: &Sender<News>) -> anyhow::Result<String> {
    news.send(News::Notice("It is requested, and goes on if you quit.".to_owned())).await?;
    let run = runs::follow(api, &started.run_id, true).await?;
    runs::check(&run)?;
    Ok(runs::results(&run).join("; "))
}

async fn preview(api: &Api, action: Action, target: &Target, input: &str) -> anyhow::Result<Vec<String>> {
    if target.kind == Kind::Snapshot {
        return Ok(restore(api, action, target, input, true).await?.consequences);
    }
    match destructive_command(action, input) {
        Some(destructive_command) => destructive_command.submit(api, &target.id, true).await,
        None => Ok(volume::words::drain(&volume::drain_preview(api, &target.id).await?)),
    }
}

async fn join_commands(api: &Api) -> anyhow::Result<Vec<String>> {
    let tokens = api.get::<Swarm>("/swarm").await?.join_tokens.filter(|tokens| !tokens.worker.is_empty());
    let tokens = tokens.context("only an admin sees the join tokens")?;
    let mut lines = Vec::new();
    for (role, token) in [("Worker", tokens.worker), ("Manager", tokens.manager)] {
        lines.extend([format!("{role}:"), swarm::join_command(api, &token).await?, String::new()]);
    }
    Ok(lines)
}

async fn logs(api: &Api, of: &Target, news: &Sender<News>) -> anyhow::Result<()> {
    let kind = format!("{:?}", of.kind).to_lowercase();
    let mut lines = api.lines(&format!("/skep/logs?follow=1&tail=200&{kind}={}", escaped(&of.id))).await?;
    while let Some(line) = lines.next_line().await? {
        let LogLine { time, source, text, .. } = serde_json::from_str(&line)?;
        let mut row = Row::text(format!("{}Z {source} | {text}", time.get(11..19).unwrap_or_default()));
        row.target.name = time;
        news.send(News::Rows(vec![row])).await?;
    }
    anyhow::bail!("The log has ended.")
}

/// The members of a listed container that the page shows.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    id: String,
    names: Vec<String>,
    image: String,
    status: String,
}

/// The members of a listed image that the page shows.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Image {
    id: String,
    repo_tags: Vec<String>,
    repo_digests: Vec<String>,
    size: f64,
}

fn container(container: &Container, node: &str) -> Row {
    let name = container.names.first().map_or("", |name| name.trim_start_matches('/'));
    let image = container.image.split_once('@').map_or(&*container.image, |(name, _digest)| name);
    Row::new(Kind::Container, &container.id, &[name, node, &container.status, image])
}

fn image(image: &Image, node: &str) -> Row {
    let name = image.repo_tags.iter().chain(&image.repo_digests).next().map_or("<none>", String::as_str);
    let short_id = image.id.get(7..19).unwrap_or(&image.id);
    Row::new(Kind::None, short_id, &[name, node, &bytes(image.size), short_id])
}

async fn on_all_nodes<T: DeserializeOwned>(
    api: &Api,
    path: &str,
    row: fn(&T, &str) -> Row,
    news: &Sender<News>,
) -> anyhow::Result<()> {
    let ask = |node: Node| async move {
        let (id, name) = (&node.id, &node.description.hostname);
        let listed = api.get::<Vec<T>>(&(on_node(Some(id)) + path)).await.with_context(|| format!("node {name}"));
        let rows = listed.map(|items| {
            let mut rows = Vec::from_iter(items.iter().map(|item| row(item, name)));
            rows.iter_mut().for_each(|row| row.target.node = Some(id.to_owned()));
            rows
        });
        let _ = news.send(rows.map_or_else(failure, News::Rows)).await;
    };
    futures_util::stream::iter(api.get::<Vec<Node>>("/nodes").await?).for_each_concurrent(PARALLEL_NODES, ask).await;
    Ok(())
}

pub(super) async fn act(api: Api, action: Action, target: Target, input: String, news: Sender<News>) {
    let done = perform(api, action, &target, input.trim(), news.clone()).await;
    let _ = news.send(done.map_or_else(failure, News::Notice)).await;
}

/// A node or service. Its spec stays untyped, so that members which only a newer daemon knows are sent back.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Editable {
    version: ObjectVersion,
    spec: Value,
}

async fn perform(api: Api, action: Action, target: &Target, input: &str, news: Sender<News>) -> anyhow::Result<String> {
    if action == Action::Forward {
        let ports = tunnel::ports(input).map_err(anyhow::Error::msg)?;
        let report = move |error| drop(news.try_send(failure(error)));
        return tunnel::forward(api, target.node.as_deref(), &target.id, Ipv4Addr::LOCALHOST.into(), ports, report)
            .await;
    }
    if target.kind == Kind::Stack {
        let verb = format!("{action:?}").to_lowercase();
        api.post(&format!("{}/{verb}", crate::stack::path(&target.id)), &()).await?;
        return Ok(format!("The {verb} of {} is requested.", target.name));
    }
    if action == Action::RunNow {
        schedule::request(&api, &target.id).await?;
        return Ok(format!("A run of {} is requested.", target.name));
    }
    if action == Action::PromoteCanary {
        service::promote(&api, &target.id).await?;
        return Ok(format!("The canary of {} has passed.", target.name));
    }
    if action == Action::Move {
        volume::request_move(&api, &target.id, input.to_owned()).await?;
        return Ok(format!("The move of {} is requested.", target.name));
    }
    if action == Action::BackUp {
        let request = BackupRequest { volumes: vec![target.id.clone()], ..BackupRequest::default() };
        return await_run(&api, backups::request_backup(&api, &request).await?, &news).await;
    }
    if action == Action::Cancel {
        return Ok(volume::cancel(&api, &target.id).await?.join(" "));
    }
    if target.kind == Kind::Snapshot {
        return await_run(&api, restore(&api, action, target, input, false).await?, &news).await;
    }
    if let Some(destructive_command) = destructive_command(action, input) {
        return Ok(destructive_command.submit(&api, &target.id, false).await?.join(" "));
    }
    let path = format!("/{}/{}", if target.kind == Kind::Node { "nodes" } else { "services" }, target.id);
    let Editable { version, mut spec } = api.get(&path).await?;
    let mut path = format!("{path}/update?version={}", version.index);
    match action {
        Action::Scale => {
            let number = input.parse().with_context(|| format!("{input:?} is no number of replicas"))?;
            service::set_replicas(&mut spec, number)?;
        }
        Action::Restart => {
            let count = &mut spec["TaskTemplate"]["ForceUpdate"];
            *count = count.as_u64().unwrap_or(0).wrapping_add(1).into();
        }
        Action::Rollback => path += "&rollback=previous",
        Action::Drain => spec["Availability"] = json!("drain"),
        Action::Activate => spec["Availability"] = json!("active"),
        Action::Promote => spec["Role"] = json!("manager"),
        Action::Demote => spec["Role"] = json!("worker"),
        Action::Stop
        | Action::Start
        | Action::Forward
        | Action::Move
        | Action::PromoteCopy
        | Action::Forget
        | Action::DiscardCopies => {}
        Action::BackUp | Action::Cancel | Action::Restore | Action::RestoreAs | Action::Undo => {}
        Action::RunNow | Action::PromoteCanary => {}
    }
    api.post(&path, &spec).await?;
    Ok(format!("{} is being updated.", target.name))
}
