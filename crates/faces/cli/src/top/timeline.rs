//! The timeline page of `skep top`: loads the swarm's recent events, and turns them into rows.

use std::time::Duration;

use skep_model::monitoring::overview::Tone;
use skep_model::monitoring::timeline::TimelineEntry;
use tokio::sync::mpsc::Sender;

use super::row::{Row, Target};
use super::state::News;
use crate::api::{Api, escaped};
use crate::time;

const REFRESH: Duration = Duration::from_secs(5);
/// Number of last lines that a failure shows.
const SHOWN_LINES: usize = 10;

pub(super) async fn follow(api: &Api, of: Option<Target>, news: &Sender<News>) -> anyhow::Result<()> {
    let path = format!("/skep/timeline?subject={}", escaped(&of.unwrap_or_default().name));
    let mut shown = None;
    loop {
        let entries: Vec<TimelineEntry> = api.get(&path).await?;
        if shown.as_ref() != Some(&entries) {
            news.send(News::AllRows(rows(&entries))).await?;
            shown = Some(entries);
        }
        tokio::time::sleep(REFRESH).await;
    }
}

pub(super) fn rows(entries: &[TimelineEntry]) -> Vec<Row> {
    let mut rows = Vec::from_iter(entries.is_empty().then(|| Row::text("There are no entries.".to_owned())));
    for entry in entries {
        let text = format!("{}  {:<7}  {}", time::local(&entry.time, "%b %d %H:%M:%S"), entry.kind, entry.text);
        rows.push(Row { is_unwell: entry.tone >= Tone::Warning, ..Row::text(text) });
        if entry.tone == Tone::Bad {
            let last_lines = &entry.lines[entry.lines.len().saturating_sub(SHOWN_LINES)..];
            rows.extend(last_lines.iter().map(|line| Row::text(format!("    | {line}"))));
        }
    }
    rows
}
