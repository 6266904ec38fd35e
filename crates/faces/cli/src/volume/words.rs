//! Formats volumes and their backups as table cells and lines of text, for `skep volume` and `skep top`.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use skep_api::container::human_duration;
use skep_model::monitoring::overview::{
    BackupRow, BlockCopyState, CopyRow, DrainPreview, DrainedVolume, FailedBackup, JobRow, ReplicationRow, SnapshotRow,
    StandbyRow, TargetRow, VolumeRow,
};
use skep_model::size::format_bytes;
use skep_model::text::plain;

use crate::time::{age, relative};

/// The cell of a fact that does not apply.
const NONE: &str = "-";

/// A title and its value.
type Fact = (&'static str, String);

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
    /// The state and the copies of a replicated volume, and the nodes that have any other copy.
    pub(crate) copies: String,
    /// Age of the newest copy that is set aside.
    set_aside: String,
    pub(crate) last_backup: String,
    /// The standby's node and age.
    pub(crate) standby: String,
    /// The move, backup or restore that is under way.
    pub(crate) progress: String,
}

impl<'a> From<&'a VolumeRow> for Listed<'a> {
    fn from(volume: &'a VolumeRow) -> Self {
        Self {
            name: &volume.name,
            stack: &volume.stack,
            home: &volume.home,
            state: volume.state.as_str(),
            size: size(volume.bytes),
            bytes: volume.bytes,
            used_by: Vec::from_iter(volume.users.iter().map(|user| user.name.as_str())).join(", "),
            copies: copies_cell(volume),
            set_aside: set_aside_cell(&volume.copies),
            last_backup: volume.backup.as_ref().map_or_else(|| NONE.to_owned(), backup_cell),
            standby: volume.standby.as_ref().map_or_else(|| NONE.to_owned(), standby_cell),
            progress: describe_move(volume).or_else(|| volume.job.as_ref().map(describe_job)).unwrap_or_default(),
        }
    }
}

impl<'a> Listed<'a> {
    /// Also marks the set-aside copies of a plain volume, which could pass for replicas. Scripts get the bare names.
    pub(crate) fn for_people(volume: &'a VolumeRow) -> Self {
        if volume.replication.is_some() {
            return Self::from(volume);
        }
        let nodes = |is_older: bool| {
            let copies = volume.copies.iter().filter(|copy| copy.is_set_aside() == is_older);
            Vec::from_iter(BTreeSet::from_iter(copies.map(|copy| copy.node.as_str()))).join(", ")
        };
        let copies = match (nodes(false), nodes(true)) {
            (present, older) if older.is_empty() => present,
            (present, older) => format!("{present} (older on {older})").trim_start().to_owned(),
        };
        Self { copies, ..Self::from(volume) }
    }
}

fn copies_cell(volume: &VolumeRow) -> String {
    let mark = if volume.replication.is_some() { " (older)" } else { "" };
    let named = |copy: &CopyRow| format!("{}{mark}", copy.node);
    // A node that has a copy in use is named once, or its data would seem to be old.
    let in_use = volume.replication.iter().flat_map(|row| &row.copies);
    let others = volume.copies.iter().filter(|copy| in_use.clone().all(|used| used.node != copy.node));
    let mut cells = Vec::from_iter(volume.replication.iter().map(replication_cell).chain(others.map(named)));
    cells.dedup();
    cells.join(", ")
}

/// Returns a text such as `catching-up: node1, node3 (40%)`.
fn replication_cell(row: &ReplicationRow) -> String {
    let copies = Vec::from_iter(row.copies.iter().map(|copy| match copy.percent {
        Some(percent) => format!("{} ({percent}%)", copy.node),
        None if copy.state == BlockCopyState::UpToDate || copy.state.as_str() == row.state.as_str() => {
            copy.node.clone()
        }
        None => format!("{} ({})", copy.node, copy.state),
    }));
    let state = if row.failing { format!("{}, at risk", row.state) } else { row.state.to_string() };
    if copies.is_empty() { state } else { format!("{state}: {}", copies.join(", ")) }
}

/// Returns the text below the list for a replicated volume that needs attention.
pub(super) fn replication_note(volume: &VolumeRow) -> Option<String> {
    let row = volume.replication.as_ref().filter(|row| row.failing)?;
    Some(format!("{}: {}", volume.name, row.summary))
}

fn replication_facts(row: &ReplicationRow) -> Vec<Fact> {
    let mut facts = vec![("Replication", format!("{}. {}", row.state, row.summary))];
    for copy in &row.copies {
        let progress = copy.percent.map(|percent| format!(" {percent}%")).unwrap_or_default();
        facts.push(("Copy", format!("{}: {}, {}{progress}", copy.node, copy.role, copy.state)));
    }
    let used = row.used_bytes.map(|used| format!(", {} used", format_bytes(used))).unwrap_or_default();
    facts.extend(row.bytes.map(|bytes| ("Device", format_bytes(bytes) + &used)));
    facts.push(("Nearly full", row.filling.clone()));
    facts.extend(row.takeover.iter().map(|takeover| ("Takeover", takeover.summary.clone())));
    facts
}

fn set_aside_cell(copies: &[CopyRow]) -> String {
    let newest = copies.iter().filter(|copy| copy.is_set_aside()).map(|copy| copy.set_aside_at.as_str()).max();
    newest.and_then(age).map_or_else(|| NONE.to_owned(), |age| format!("{age} ago"))
}

fn backup_cell(backup: &BackupRow) -> String {
    let age = backup.last_good.as_ref().and_then(|snapshot| age(&snapshot.moment));
    let time = age.map_or_else(|| "never".to_owned(), |age| format!("{age} ago"));
    if backup.failing { format!("{time} ({})", backup.state) } else { time }
}

fn standby_cell(standby: &StandbyRow) -> String {
    match age(&standby.moment) {
        Some(age) if standby.failing => format!("{}, {age} old ({})", standby.node, standby.state),
        Some(age) => format!("{}, {age} old", standby.node),
        None if standby.node.is_empty() => standby.state.clone(),
        None => format!("{} ({})", standby.node, standby.state),
    }
}

/// A row of `skep backup ls`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ListedSnapshot<'a> {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    #[serde(rename = "FullID")]
    full_id: &'a str,
    pub(crate) volume: &'a str,
    stack: &'a str,
    revision: u64,
    /// RFC 3339.
    moment: &'a str,
    /// The moment to the second.
    pub(crate) time: String,
    pub(crate) age: String,
    pub(crate) consistency: &'a str,
    pub(crate) size: String,
    bytes: u64,
    files: u64,
    pub(crate) host: &'a str,
    companions: &'a [String],
    swarm: String,
    remark: &'a str,
}

impl<'a> From<&'a SnapshotRow> for ListedSnapshot<'a> {
    fn from(snapshot: &'a SnapshotRow) -> Self {
        Self {
            id: format!("{:.8}", snapshot.id),
            full_id: &snapshot.id,
            swarm: format!("{:.8}", snapshot.swarm),
            remark: &snapshot.remark,
            volume: &snapshot.volume,
            stack: &snapshot.stack,
            revision: snapshot.revision,
            moment: &snapshot.moment,
            time: format!("{:.19} UTC", snapshot.moment.replace('T', " ")),
            age: age(&snapshot.moment).unwrap_or_default(),
            consistency: if snapshot.consistency.is_empty() { NONE } else { &snapshot.consistency },
            size: format_bytes(snapshot.bytes),
            bytes: snapshot.bytes,
            files: snapshot.files,
            host: &snapshot.host,
            companions: &snapshot.companions,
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
    bytes.map_or_else(|| NONE.to_owned(), format_bytes)
}

/// Lays a volume out for `skep volume inspect`.
pub(crate) fn details(volume: &VolumeRow) -> Vec<String> {
    let listed = Listed::from(volume);
    let failure = volume
        .failure
        .iter()
        .map(|failed| describe_failure(&failed.reason, &failed.at, failed.attempts, &failed.retry_at));
    let waiting = (!volume.waiting.is_empty()).then(|| format!("{}: {}", volume.waiting.join(", "), volume.obstacle));
    let mut facts = vec![
        ("Name", volume.name.clone()),
        ("Stack", volume.stack.clone()),
        ("Home", volume.home.clone()),
        ("State", format!("{}. {}", volume.state, volume.summary)),
        ("Size", volume.bytes.map(format_bytes).unwrap_or_default()),
        ("Used by", listed.used_by),
        ("Waiting", waiting.unwrap_or_default()),
        ("Moving", describe_move(volume).unwrap_or_default()),
        // A conversion and a takeover set this time too.
        (if volume.replication.is_some() { "In use since" } else { "Last moved" }, when(&volume.moved_at)),
        ("Failed move", failure.collect()),
    ];
    facts.extend(volume.replication.iter().flat_map(replication_facts));
    facts.extend(volume.job.iter().map(|job| ("Under way", describe_job(job))));
    facts.extend(volume.backup.iter().map(|backup| ("Schedule", describe_schedule(&backup.schedule))));
    facts.extend(volume.backup.iter().flat_map(|backup| backup_facts("Backups", backup)));
    facts.extend(volume.standby.iter().flat_map(standby_facts));
    facts.extend(volume.failover.iter().map(|failover| ("Failover", failover.summary.clone())));
    facts.extend(volume.copies.iter().map(|copy| ("Other copy", describe_copy(copy))));
    lay_out(facts)
}

/// Lays the target out for `skep backup target inspect`.
pub(crate) fn target(target: &TargetRow) -> Vec<String> {
    let mut facts = vec![
        ("URL", target.url.clone()),
        ("Region", target.region.clone()),
        ("Virtual host", if target.virtual_host { "yes".to_owned() } else { String::new() }),
        ("Host key", target.host_key.clone()),
        ("Schedule", describe_schedule(&target.schedule)),
        ("Keep", target.keep.clone()),
    ];
    facts.extend(backup_facts("Swarm state", &target.swarm_state));
    facts.extend(target.job.iter().map(|job| ("Under way", describe_job(job))));
    lay_out(facts)
}

/// Facts without a value are left out.
fn lay_out(facts: Vec<Fact>) -> Vec<String> {
    let known = facts.into_iter().filter(|(_, value)| !value.is_empty());
    known.map(|(title, value)| format!("{:<16}{}", format!("{title}:"), plain(&value))).collect()
}

fn when(time: &str) -> String {
    if time.is_empty() { String::new() } else { relative(time) }
}

fn backup_facts(title: &'static str, backup: &BackupRow) -> [Fact; 6] {
    let failure =
        |failed: &FailedBackup| describe_failure(&failed.reason, &failed.at, failed.attempts, &failed.retry_at);
    let last_good = backup
        .last_good
        .iter()
        .map(ListedSnapshot::from)
        .map(|shown| format!("{} ago, snapshot {} ({}, {})", shown.age, shown.id, shown.consistency, shown.size));
    [
        (title, format!("{}. {}", backup.state, backup.summary)),
        ("Last backup", last_good.collect()),
        ("Next backup", when(&backup.next_due)),
        ("Failed backup", backup.failure.iter().map(failure).collect()),
        ("Test restore", when(&backup.tried_at)),
        ("Failed upkeep", backup.upkeep_failure.iter().map(failure).collect()),
    ]
}

fn standby_facts(standby: &StandbyRow) -> [Fact; 2] {
    let mut copy = Vec::from_iter(age(&standby.moment).map(|age| format!("{age} old")));
    copy.extend(standby.bytes.map(format_bytes));
    if standby.every_seconds > 0 {
        let period = human_duration(Duration::from_secs(standby.every_seconds)).to_lowercase();
        copy.push(format!("{period} between rounds"));
    }
    copy.extend(standby.pause_seconds.map(|seconds| format!("last pause {seconds:.2} s")));
    copy.extend((standby.group.len() > 1).then(|| format!("group {}", standby.group.join(" "))));
    [("Standby", format!("{}. {}", standby.state, standby.summary)), ("Standby copy", copy.join(", "))]
}

fn describe_schedule(schedule: &str) -> String {
    if schedule.is_empty() { "none".to_owned() } else { schedule.to_owned() }
}

fn describe_move(volume: &VolumeRow) -> Option<String> {
    volume.moving.as_ref().map(|moving| format!("to {}: {}", moving.to, moving.progress))
}

fn describe_job(job: &JobRow) -> String {
    format!("{}: {}", job.kind, job.progress)
}

fn describe_failure(reason: &str, at: &str, attempts: u32, retry_at: &str) -> String {
    let retry = if retry_at.is_empty() { String::new() } else { format!("; next attempt {}", relative(retry_at)) };
    format!("{reason} ({}, attempt {attempts}{retry})", relative(at))
}

fn describe_copy(copy: &CopyRow) -> String {
    let mut parts = vec![copy.state.to_string()];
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

#[cfg(test)]
mod tests {
    use skep_os::clock::now;

    use super::*;

    fn hours_ago(hours: i64) -> String {
        skep_model::Timestamp(now().0 - hours * 3_600_000_000_000).to_string()
    }

    fn protected() -> VolumeRow {
        let snapshot = SnapshotRow {
            id: "0123456789abcdef".into(),
            moment: hours_ago(5),
            consistency: "paused".into(),
            bytes: 2048,
            ..SnapshotRow::default()
        };
        let backup = BackupRow { state: "ok".into(), last_good: Some(snapshot), ..BackupRow::default() };
        let standby =
            StandbyRow { state: "ready".into(), node: "node2".into(), moment: hours_ago(2), ..StandbyRow::default() };
        VolumeRow { name: "data".into(), backup: Some(backup), standby: Some(standby), ..VolumeRow::default() }
    }

    fn cells(volume: &VolumeRow) -> [String; 2] {
        let listed = Listed::from(volume);
        [listed.last_backup, listed.standby]
    }

    #[test]
    fn the_list_has_the_ages_of_backup_and_standby_and_names_their_problems() {
        assert_eq!(cells(&VolumeRow::default()), ["-", "-"]);
        let mut volume = protected();
        assert_eq!(cells(&volume), ["5 hours ago", "node2, 2 hours old"]);
        volume.backup = Some(BackupRow { state: "overdue".into(), failing: true, ..BackupRow::default() });
        volume.standby = volume.standby.map(|standby| StandbyRow { state: "stale".into(), failing: true, ..standby });
        assert_eq!(cells(&volume), ["never (overdue)", "node2, 2 hours old (stale)"]);
    }

    #[test]
    fn a_clock_that_is_behind_puts_no_standby_into_the_future() {
        let standby = StandbyRow { node: "node2".into(), moment: hours_ago(-1), ..StandbyRow::default() };
        assert_eq!(standby_cell(&standby), "node2, 1 second old");
    }

    #[test]
    fn the_details_have_the_last_good_backup_beside_a_failure_in_plain_text() {
        let mut volume = protected();
        let failure =
            FailedBackup { at: hours_ago(3), reason: "no\x1b[2J\nroom".into(), attempts: 2, retry_at: hours_ago(-4) };
        volume.backup = volume.backup.map(|backup| BackupRow { failure: Some(failure), ..backup });
        let lines = details(&volume);
        for wanted in [
            "Last backup:    5 hours ago, snapshot 01234567 (paused, 2 KiB)",
            "Failed backup:  no room (3 hours ago, attempt 2; next attempt in 4 hours)",
            "Standby copy:   2 hours old",
        ] {
            assert!(lines.iter().any(|line| line == wanted), "{lines:#?}");
        }
        assert!(!lines.iter().any(|line| line.starts_with("Test restore")));
    }

    #[test]
    fn the_list_and_the_details_show_the_progress_of_a_second_copy() {
        let json = r#"{"Replication": {"State": "catching-up",
            "Copies": [{"Node": "n2", "Role": "second", "State": "catching-up", "Percent": 40}]}}"#;
        let volume: VolumeRow = serde_json::from_str(json).unwrap();
        assert_eq!(Listed::from(&volume).copies, "catching-up: n2 (40%)");
        assert!(details(&volume).join("\n").contains("n2: second, catching-up 40%"));
    }

    #[test]
    fn the_list_names_each_node_of_a_replicated_volume_once_and_says_what_is_wrong() {
        let json = r#"{"Name": "db", "Copies": [{"Node": "n1"}, {"Node": "n3"}],
            "Replication": {"State": "alone", "Failing": true, "Summary": "n2 is down.",
                "Copies": [{"Node": "n1", "State": "up-to-date"}, {"Node": "n2", "State": "unreachable"}]}}"#;
        let volume: VolumeRow = serde_json::from_str(json).unwrap();
        assert_eq!(Listed::from(&volume).copies, "alone, at risk: n1, n2 (unreachable), n3 (older)");
        assert_eq!(replication_note(&volume).unwrap(), "db: n2 is down.");
    }
}
