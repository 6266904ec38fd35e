//! `skep status`: the whole swarm on one screen, faults first.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use skep_api::monitoring::Alert;
use skep_model::monitoring::overview::{
    BackupStatus, DataKind, DataRow, HealthState, NodeRow, NodeRowAvailability, NodeRowState, Overview,
    ProtectionLevel, Tone, each,
};
use skep_model::monitoring::usage::Usage;
use skep_model::size::format_bytes;
use skep_model::text::plain;

use crate::api::Api;
use crate::context::Daemon;
use crate::format::Format;
use crate::output::{Line, count};

pub(crate) const EXAMPLES: &str = "Examples:
  skep status
  skep status --format json

The exit code is 0 if all is well, 2 if there is an alert or a fault, and 1 if the swarm does not answer.";
const HAS_FAULTS: u8 = 2;
/// Most rows without a fault in one section.
const MAX_GOOD_ROWS: usize = 10;

/// These kinds are listed before all others, in this order. Causes come before their effects.
const GRAVEST_ALERTS: [&str; 6] =
    ["no-leader", "node-down", "network-closed", "disk-full", "memory-full", "task-failing"];

#[derive(Args)]
pub struct Status {
    #[command(flatten)]
    daemon: Daemon,
    #[command(flatten)]
    format: Format,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    healthy: bool,
    alerts: BTreeMap<String, String>,
    /// All sites, and the other services that are stopped or not well.
    services: Vec<Row>,
    /// The stacks that run a commit.
    releases: Vec<Row>,
    hosts: Vec<Row>,
    backups: Vec<Row>,
    #[serde(skip)]
    other_services: usize,
    #[serde(skip)]
    lacks_leader: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    name: String,
    state: String,
    tone: Tone,
    details: String,
    /// Empty unless something is or may be wrong.
    problem: String,
}

impl Status {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        let api = Api::signed_in(&self.daemon).await?;
        let (overview, sites, backups, alerts) = tokio::try_join!(
            crate::listing::overview(&api),
            api.get("/skep/sites"),
            api.get("/skep/backup-status"),
            api.get::<Vec<Alert>>("/skep/alerts")
        )?;
        let mut report = Report::of(&overview, &sites, &backups);
        for alert in alerts.iter().filter(|alert| !alert.silenced_until.is_empty()) {
            report.alerts.entry(alert.id.clone()).and_modify(|text| text.push_str(" (silenced)"));
        }
        self.format.report_lines(&report, &report.lines())?;
        Ok(if report.healthy { ExitCode::SUCCESS } else { HAS_FAULTS.into() })
    }
}

impl Report {
    fn of(overview: &Overview, sites: &BTreeMap<String, BTreeSet<String>>, backups: &BackupStatus) -> Self {
        let mut report = Self { lacks_leader: !each(&overview.nodes).any(|(_, node)| node.leader), ..Self::default() };
        for (_, service) in each(&overview.services) {
            let (urls, tone) =
                (Vec::from_iter(sites.get(&service.name).into_iter().flatten().cloned()), service.health.tone);
            let is_stopped = service.health.state == HealthState::Stopped;
            if urls.is_empty() && service.ports.is_empty() && tone <= Tone::Good && !is_stopped {
                report.other_services += 1;
                continue;
            }
            let is_preview =
                each(&overview.stacks).any(|(name, it)| *name == service.stack && !it.preview_of.is_empty());
            let has_news = tone > Tone::Good || service.health.state == HealthState::Running;
            report.services.push(Row {
                name: service.name.clone(),
                state: service.health.state.to_string(),
                // A broken branch is no fault of the swarm.
                tone: if is_preview { Tone::Idle } else { tone },
                details: if urls.is_empty() { service.ports.clone() } else { urls.join(" ") },
                problem: if has_news { service.health.summary.clone() } else { String::new() },
            });
        }
        for (name, stack) in each(&overview.stacks).filter(|(_, stack)| stack.preview_of.is_empty()) {
            report.releases.extend(stack.commit.as_ref().map(|commit| Row {
                name: name.clone(),
                state: stack.health.state.to_string(),
                tone: stack.health.tone,
                details: format!("{}: {:.60}", commit.describe(), commit.subject),
                problem: String::new(),
            }));
        }
        report
            .hosts
            .extend(each(&overview.nodes).map(|(id, node)| host(node, overview.usage.get(id).copied().flatten())));
        report.backups.extend(backups.data.iter().filter(|data| data.kind != DataKind::Image).map(backup));
        report.alerts.extend(each(&overview.alerts).map(|(id, text)| (id.clone(), text.clone())));
        for rows in [&mut report.services, &mut report.releases, &mut report.hosts, &mut report.backups] {
            rows.sort_by(|one, other| other.tone.cmp(&one.tone).then(one.name.cmp(&other.name)));
        }
        // Data without a backup is shown in yellow, but may be meant so.
        report.healthy = report.alerts.is_empty()
            && report.services.iter().chain(&report.hosts).all(|row| row.tone < Tone::Warning)
            && report.backups.iter().all(|row| row.tone < Tone::Bad);
        report
    }

    fn lines(&self) -> Vec<Line> {
        let mut lines = vec![match (self.healthy, self.alerts.len()) {
            (true, _) => Line::new(Tone::Good, "No faults and no alerts.", ""),
            (false, 0) => Line::new(Tone::Warning, "Something is wrong.", " It becomes an alert if it lasts."),
            (false, alerts) => Line::new(Tone::Bad, &format!("{}:", count(alerts, "alert")), ""),
        }];
        let mut alerts = Vec::from_iter(&self.alerts);
        alerts.sort_by_key(|(id, _)| GRAVEST_ALERTS.iter().take_while(|kind| !id.starts_with(*kind)).count());
        lines.extend(alerts.iter().map(|(_, text)| Line::text(&format!("  {text}"))));
        let mut sections = [
            ("Sites and services", &self.services, self.other_services),
            ("Commits that run", &self.releases, 0),
            ("Hosts", &self.hosts, 0),
            ("Backups", &self.backups, 0),
        ];
        sections.sort_by_key(|(_, rows, _)| rows.iter().all(|row| row.tone < Tone::Bad));
        for (title, rows, others) in sections.into_iter().filter(|(_, rows, others)| rows.len() + others > 0) {
            lines.extend([Line::default(), Line::new(Tone::Idle, title, "")]);
            lines.extend(self.section(rows, others));
        }
        if self.lacks_leader {
            lines.extend([Line::default(), Line::text("`skep doctor` names the managers that are missing.")]);
        } else if let Some(worst) = self.services.first().filter(|row| row.tone >= Tone::Warning) {
            lines.extend([Line::default(), Line::text(&format!("`skep explain {}` looks for the cause.", worst.name))]);
        }
        lines
    }

    /// `others` is the number of good things that have no row.
    fn section(&self, rows: &[Row], others: usize) -> Vec<Line> {
        let faults =
            rows.iter().rposition(|row| row.tone == Tone::Bad || !row.problem.is_empty()).map_or(0, |last| last + 1);
        let (shown, hidden) = rows.split_at(rows.len().min(faults + MAX_GOOD_ROWS));
        let width =
            |text: fn(&Row) -> &str| shown.iter().map(|row| plain(text(row)).chars().count()).max().unwrap_or(0);
        let (names, states) = (width(|row| &row.name), width(|row| &row.state));
        let mut lines = Vec::new();
        for Row { name, state, tone, details, problem } in shown {
            lines.push(Line::new(*tone, &format!("  {state:states$}"), &format!("   {name:names$}   {details}")));
            if !problem.is_empty() && !self.alerts.values().any(|alert| alert.contains(problem)) {
                lines.push(Line::text(&format!("    {problem}")));
            }
        }
        let rest = hidden.len() + others;
        let more = if shown.is_empty() { "" } else { " more" };
        lines.extend((rest > 0).then(|| Line::text(&format!("  {rest}{more} without a fault"))));
        lines
    }
}

fn host(node: &NodeRow, usage: Option<Usage>) -> Row {
    let share = |used: f64, size: u64| format!("{:.0}% of {}", 100.0 * used / size.max(1) as f64, format_bytes(size));
    let details = usage.map(|usage| {
        format!("memory {}, disk {}", share(usage.memory, node.memory.unsigned_abs()), share(usage.disk, node.disk))
    });
    let (state, tone) = match (&node.state, &node.availability) {
        (NodeRowState::Ready, _) if !node.problem.is_empty() => ("needs attention", Tone::Warning),
        (NodeRowState::Ready, NodeRowAvailability::Active) => ("ready", Tone::Good),
        (NodeRowState::Ready, availability) => (availability.as_str(), Tone::Idle),
        (NodeRowState::Down, NodeRowAvailability::Drain) if node.problem.is_empty() => ("drained and off", Tone::Idle),
        (state, _) => (state.as_str(), Tone::Bad),
    };
    let details = if node.state == NodeRowState::Ready {
        details.unwrap_or_else(|| "not measured yet".to_owned())
    } else {
        String::new()
    };
    Row { name: node.name.clone(), state: state.to_owned(), tone, details, problem: node.problem.clone() }
}

fn backup(data: &DataRow) -> Row {
    let tone = match data.protection {
        ProtectionLevel::Protected => Tone::Good,
        ProtectionLevel::Failing => Tone::Bad,
        ProtectionLevel::Unprotected => Tone::Warning,
        _ => Tone::Idle,
    };
    let age = crate::time::age(&data.last_backup);
    Row {
        name: data.name.clone(),
        state: data.protection.to_string(),
        tone,
        // Data that has a backup, and is still not protected, needs the reason.
        problem: if tone == Tone::Bad || age.is_some() { data.note.clone() } else { String::new() },
        details: age.map_or_else(|| "never backed up".to_owned(), |age| format!("backed up {age} ago")),
    }
}

#[cfg(test)]
mod tests {
    use skep_model::monitoring::overview::{Health, ServiceRow};

    use super::*;

    fn service(name: &str, state: &str, tone: Tone) -> (String, Option<ServiceRow>) {
        let summary = if tone == Tone::Good { "" } else { "It has a reason." };
        let health = Health { state: state.into(), tone, summary: summary.into() };
        (name.to_owned(), Some(ServiceRow { name: name.into(), health, ..ServiceRow::default() }))
    }

    #[test]
    fn a_stopped_service_is_listed_although_it_is_no_fault() {
        let mut overview = Overview::default();
        overview.services.extend([service("db", "running", Tone::Good), service("worker", "stopped", Tone::Idle)]);
        let report = Report::of(&overview, &BTreeMap::new(), &BackupStatus::default());
        let text = crate::output::joined(&report.lines(), false);
        assert!(report.healthy && text.contains("  stopped   worker\n  1 more without a fault"), "{text}");
    }

    #[test]
    fn a_fault_comes_first_and_makes_the_swarm_unhealthy() {
        let mut overview = Overview::default();
        overview.services.extend([service("db", "running", Tone::Good), service("site", "running", Tone::Good)]);
        let sites = [("site".to_owned(), ["https://a.test".to_owned()].into())].into();
        assert!(Report::of(&overview, &sites, &BackupStatus::default()).healthy);

        overview.services.extend([service("worker", "failing", Tone::Bad)]);
        let report = Report::of(&overview, &sites, &BackupStatus::default());
        let text = crate::output::joined(&report.lines(), false);
        let rows =
            "  failing   worker\n    It has a reason.\n  running   site     https://a.test\n  1 more without a fault\n";
        assert!(!report.healthy && text.contains(rows), "{text}");
    }
}
