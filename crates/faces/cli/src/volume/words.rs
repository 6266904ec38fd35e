//! Volumes as cells of a table and as lines of text, for `skep volume` and `skep top`.

use serde::Serialize;
use skep_model::overview::{CopyRow, DrainPreview, DrainedVolume, VolumeRow};
use skep_model::size::format_bytes;
use skep_model::text::plain;

use crate::time::relative;

/// A row of `skep volume ls`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Listed<'a> {
    pub(crate) name: &'a str,
    stack: &'a str,
    pub(crate) home: &'a str,
    pub(crate) state: &'a str,
    pub(crate) size: String,
    bytes: Option<u64>,
    pub(crate) used_by: String,
    /// Nodes that have another copy.
    pub(crate) copies: String,
    pub(crate) progress: String,
}

impl<'a> From<&'a VolumeRow> for Listed<'a> {
    fn from(volume: &'a VolumeRow) -> Self {
        let mut nodes = Vec::from_iter(volume.copies.iter().map(|copy| copy.node.as_str()));
        nodes.dedup();
        Self {
            name: &volume.name,
            stack: &volume.stack,
            home: &volume.home,
            state: &volume.state,
            size: size(volume.bytes),
            bytes: volume.bytes,
            used_by: Vec::from_iter(volume.users.iter().map(|user| user.name.as_str())).join(", "),
            copies: nodes.join(", "),
            progress: volume.moving.iter().map(|moving| format!("to {}: {}", moving.to, moving.progress)).collect(),
        }
    }
}

/// A row of `skep volume ls --drain`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Drained<'a> {
    size: String,
    #[serde(flatten)]
    volume: &'a DrainedVolume,
}

impl<'a> From<&'a DrainedVolume> for Drained<'a> {
    fn from(volume: &'a DrainedVolume) -> Self {
        Self { size: size(volume.bytes), volume }
    }
}

fn size(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "-".to_owned(), format_bytes)
}

/// Lays a volume out for `skep volume inspect`. Facts that it does not have are left out.
pub(crate) fn details(volume: &VolumeRow) -> Vec<String> {
    let listed = Listed::from(volume);
    let failure = volume.failure.iter().map(|failure| {
        let retry = match failure.retry_at.as_str() {
            "" => String::new(),
            time => format!("; next attempt {}", relative(time)),
        };
        format!("{} ({}, attempt {}{retry})", failure.reason, relative(&failure.at), failure.attempts)
    });
    let waiting = (!volume.waiting.is_empty()).then(|| format!("{}: {}", volume.waiting.join(", "), volume.obstacle));
    let facts = [
        ("Name", volume.name.clone()),
        ("Stack", volume.stack.clone()),
        ("Home", volume.home.clone()),
        ("State", format!("{}. {}", volume.state, volume.summary)),
        ("Size", volume.bytes.map(format_bytes).unwrap_or_default()),
        ("Used by", listed.used_by),
        ("Waiting", waiting.unwrap_or_default()),
        ("Moving", listed.progress),
        ("Last moved", if volume.moved_at.is_empty() { String::new() } else { relative(&volume.moved_at) }),
        ("Failed move", failure.collect()),
    ];
    let copies = volume.copies.iter().map(|copy| ("Other copy", describe_copy(copy)));
    let known = facts.into_iter().chain(copies).filter(|(_, value)| !value.is_empty());
    known.map(|(title, value)| format!("{:<13}{}", format!("{title}:"), plain(&value))).collect()
}

fn describe_copy(copy: &CopyRow) -> String {
    let mut parts = vec![copy.state.clone()];
    if !copy.key.is_empty() {
        parts[0] = format!("{} (since {})", copy.state, relative(&copy.set_aside_at));
        parts.push(format!("key {}", copy.key));
    }
    parts.extend(copy.bytes.map(format_bytes));
    parts.extend((!copy.remove_at.is_empty()).then(|| format!("to be removed {}", relative(&copy.remove_at))));
    format!("{}: {}", copy.node, parts.join(", "))
}

/// Lays a drain's preview out as text.
pub(crate) fn drain(preview: &DrainPreview) -> Vec<String> {
    let volumes = preview.volumes.iter().map(|volume| {
        let size = volume.bytes.map(|bytes| format!(" ({})", format_bytes(bytes))).unwrap_or_default();
        format!("  {}{size} {}", volume.name, volume.outcome)
    });
    preview.notes.iter().cloned().chain([String::new()]).chain(volumes).collect()
}
