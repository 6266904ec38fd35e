//! `skep backup status`: prints a table of how well the swarm's data is backed up.

use std::collections::BTreeMap;

use serde::Serialize;
use skep_model::monitoring::overview::{BackupStatus, DataRow};
use skep_model::text::plain;

use crate::api::Api;
use crate::format::List;
use crate::time::age;

/// A row with its times as ages, beside the daemon's members.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listed<'a> {
    #[serde(flatten)]
    row: &'a DataRow,
    backed_up: String,
    second_target: String,
    test_restore: String,
}

pub(super) async fn print(api: &Api, list: &List) -> anyhow::Result<()> {
    let status: BackupStatus = api.get("/skep/backup-status").await?;
    let ago = |time: &str| age(time).map_or_else(|| "never".to_owned(), |age| format!("{age} ago"));
    let mut columns = vec!["Name", "Kind", "Node", "Protection", "Schedule", "BackedUp", "TestRestore", "WouldLose"];
    columns.extend(status.data.iter().any(|row| !row.second_backup.is_empty()).then_some("SecondTarget"));
    let rows = status.data.iter().map(|row| Listed {
        row,
        backed_up: ago(&row.last_backup),
        second_target: ago(&row.second_backup),
        test_restore: match row.proved.as_str() {
            "" => ago(&row.tried_at),
            proved => format!("{proved} {}", ago(&row.tried_at)),
        },
    });
    list.print(&columns, rows)?;

    let mut by_note: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for row in status.data.iter().filter(|row| !row.note.is_empty()) {
        by_note.entry(&row.note).or_default().push(&row.name);
    }
    let of_rows = by_note.into_iter().map(|(note, names)| format!("{}: {note}", names.join(", ")));
    let of_checks = status.checks.iter().map(|check| format!("Stack {}: {}", check.stack, check.summary));
    for note in of_rows.chain(of_checks).chain(status.notes.clone()).filter(|_| list.is_for_people()) {
        eprintln!("\n{}", plain(&note));
    }
    crate::recovery_copy::warn_if_outdated(api).await;
    Ok(())
}
