//! Loads the data for several pages of `skep top`: events, secrets, the decisions of automation such as autoscaling, a
//! stack's rollout and history, and the details of a single object.

use std::time::Duration;

use serde_json::Value;
use skep_api::event::Message;
use skep_model::Timestamp;
use skep_model::monitoring::overview::{BlobRow, RevisionRow};
use tokio::sync::mpsc::Sender;

use super::pages::{blob, revision};
use super::row::{Kind, Row, Target};
use super::state::News;
use crate::api::{Api, escaped, on_node};
use crate::{automation, stack};

/// The page of events begins this long ago.
const EVENTS_SINCE: &str = "24h";
const DECISIONS_REFRESH: Duration = Duration::from_secs(2);

pub(super) async fn inspect(api: &Api, of: &Target) -> anyhow::Result<Vec<String>> {
    let id = escaped(&of.id);
    let path = match of.kind {
        Kind::Stack => {
            let lines = stack::words::detail(&api.get(&stack::path(&of.id)).await?);
            return Ok(lines.iter().map(|line| line.render(false)).collect());
        }
        Kind::Service => format!("/services/{id}"),
        Kind::Task => format!("/tasks/{id}"),
        Kind::Node => format!("/nodes/{id}"),
        Kind::Secret => format!("/secrets/{id}"),
        Kind::Config => format!("/configs/{id}"),
        Kind::Volume => format!("/skep/volumes/{id}"),
        Kind::Container => format!("{}/containers/{id}/json", on_node(of.node.as_deref())),
        Kind::None | Kind::Snapshot => return Ok(Vec::new()),
    };
    Ok(format!("{:#}", api.get::<Value>(&path).await?).lines().map(str::to_owned).collect())
}

pub(super) async fn events(api: &Api, news: &Sender<News>) -> anyhow::Result<()> {
    let filters = escaped(r#"{"scope":["swarm"]}"#);
    let mut lines = api.lines(&format!("/events?sentences=1&since={EVENTS_SINCE}&filters={filters}")).await?;
    while let Some(line) = lines.next_line().await? {
        let event: Message = serde_json::from_str(&line)?;
        // An older daemon sends no sentence.
        let name = event.actor.attributes.get("name").unwrap_or(&event.actor.id);
        let bare = format!("{} {name}: {}", event.kind, event.action);
        let text = if event.sentence.is_empty() { &bare } else { &event.sentence };
        let time = Timestamp(event.time_nano).whole_seconds();
        news.send(News::Rows(vec![Row::text(format!("{time}  {text}"))])).await?;
    }
    anyhow::bail!("The events have ended.")
}

pub(super) async fn blobs(api: &Api, news: &Sender<News>) -> anyhow::Result<()> {
    for (kind, path) in [(Kind::Secret, "/skep/secrets"), (Kind::Config, "/skep/configs")] {
        let found: Vec<BlobRow> = api.get(path).await?;
        news.send(News::Rows(found.iter().map(|row| blob(kind, row)).collect())).await?;
    }
    Ok(())
}

pub(super) async fn history(api: &Api, of: &Target, news: &Sender<News>) -> anyhow::Result<()> {
    let found: Vec<RevisionRow> = api.get(&format!("{}/history", stack::path(&of.id))).await?;
    Ok(news.send(News::Rows(found.iter().map(revision).collect())).await?)
}

pub(super) async fn rollout(api: &Api, of: &Target, news: &Sender<News>) -> anyhow::Result<()> {
    let mut messages = api.lines(&format!("{}/progress", stack::path(&of.id))).await?;
    while let Some(message) = messages.next_line().await? {
        let lines = stack::progress_lines(&serde_json::from_str(&message)?);
        news.send(News::AllRows(lines.iter().map(|line| Row::text(line.render(false))).collect())).await?;
    }
    Ok(())
}

pub(super) async fn decisions(api: &Api, of: &Target, news: &Sender<News>) -> anyhow::Result<()> {
    loop {
        let detail = automation::detail(api, &of.id).await?;
        let features = detail.features.iter();
        let mut lines = Vec::from_iter(
            features.map(|row| format!("{} ({}): {}. {}", row.feature, row.rule, row.state, row.problem)),
        );
        lines.push(String::new());
        lines.extend(detail.decisions.iter().map(|row| format!("{}  {}", row.time, row.decision)));
        lines.extend(detail.decisions.is_empty().then(|| "There are no decisions.".to_owned()));
        news.send(News::AllRows(lines.into_iter().map(Row::text).collect())).await?;
        tokio::time::sleep(DECISIONS_REFRESH).await;
    }
}
