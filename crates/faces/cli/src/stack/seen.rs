//! Turns the progress messages of a rollout into the rows and lines that the user sees. Times are in seconds since the
//! client began to watch.

use std::collections::BTreeMap;

use skep_model::monitoring::overview::{
    DeployEnd, DeployPhase, DeployProgress, DeployStep, FailureReport, ProgressRow,
};

use super::display::Row;
use super::words;
use crate::output::Line;

/// Time for which a service must stand still before the reason is shown. A usual start passes five reasons in a second.
const STALL_SECONDS: f64 = 5.0;
/// Time after which a log gets the reason again.
const REMINDER_SECONDS: f64 = 30.0;
/// Time after which a log gets a phase that usually takes no time.
const BRIEF_SECONDS: f64 = 1.0;

struct Service {
    progress: ProgressRow,
    /// Time at which it last advanced.
    since: f64,
    /// Time at which it is due in the log again; infinite if only an advance makes it so.
    due: f64,
}

#[derive(Default)]
pub(super) struct Seen {
    pub(super) summary: String,
    logged_summary: String,
    /// Earliest time at which the log gets the summary.
    summary_due: f64,
    /// The services that this deploy was seen to work on.
    services: Vec<Service>,
    /// Times at which the backup before the deploy was first seen, and was seen to have ended.
    backup: Option<(f64, Option<f64>)>,
    pub(super) failure: Option<FailureReport>,
    pub(super) end: Option<DeployEnd>,
}

impl Seen {
    pub(super) fn learn(&mut self, progress: DeployProgress, now: f64) {
        // A new connection may come too late for the lines of a task that has been removed.
        if let Some(report) = progress.failure
            && (!report.lines.is_empty() || self.failure.as_ref().is_none_or(|earlier| earlier.lines.is_empty()))
        {
            self.failure = Some(report);
        }
        let mut known = BTreeMap::from_iter(self.services.drain(..).map(|old| (old.progress.name.clone(), old)));
        for progress in progress.services {
            match known.remove(&progress.name) {
                None if progress.step == DeployStep::Done => {}
                Some(old) if state(&old.progress) == state(&progress) => {
                    self.services.push(Service { progress, ..old })
                }
                _ => self.services.push(Service { progress, since: now, due: now }),
            }
        }
        if progress.phase == DeployPhase::BackingUp {
            self.backup.get_or_insert((now, None));
        } else if let Some((_, ended)) = &mut self.backup {
            ended.get_or_insert(now);
        }
        // Most revisions pass these phases in a moment.
        let is_brief = matches!(progress.phase, DeployPhase::Waiting | DeployPhase::Fetching | DeployPhase::Routing);
        if self.summary != progress.summary {
            self.summary_due = now + if is_brief { BRIEF_SECONDS } else { 0.0 };
        }
        self.summary = progress.summary;
        self.end = progress.end;
    }

    /// Says how long the deploy has waited for its backup.
    pub(super) fn backup_time(&self) -> Option<Line> {
        let (began, ended) = self.backup?;
        let seconds = (ended? - began).max(1.0);
        Some(Line::text(&format!("The backup before this deploy took {seconds:.0} s. --no-backup spares that wait.")))
    }

    /// The names of the services whose tasks the deploy waits for.
    pub(super) fn starting(&self) -> Vec<String> {
        let rows = self.services.iter().map(|service| &service.progress);
        rows.filter(|row| row.step == DeployStep::Starting).map(|row| row.name.clone()).collect()
    }

    pub(super) fn rows(&self, now: f64) -> Vec<Row> {
        let row = |Service { progress, since, .. }: &Service| Row {
            name: progress.name.clone(),
            tone: progress.tone,
            text: text(progress, now - since >= STALL_SECONDS),
        };
        self.services.iter().map(row).collect()
    }

    /// Returns the lines that a log has not had yet.
    pub(super) fn new_lines(&mut self, now: f64) -> Vec<String> {
        let mut lines = Vec::new();
        if self.end.is_none() && self.summary != self.logged_summary && self.summary_due <= now {
            self.logged_summary.clone_from(&self.summary);
            lines.push(self.summary.clone());
        }
        for service in self.services.iter_mut().filter(|service| service.due <= now) {
            let progress = &service.progress;
            let is_stalled = now - service.since >= STALL_SECONDS;
            // The plan has shown the order. A service whose tasks are all ready has its next step in a moment.
            let is_about_to_advance = progress.step == DeployStep::Starting
                && progress.wanted > 0
                && progress.ready == progress.wanted
                && !is_stalled;
            if progress.step != DeployStep::Waiting && !is_about_to_advance {
                lines.push(format!("{}: {}", progress.name, text(progress, is_stalled)));
            }
            service.due = match progress.step {
                DeployStep::Starting => now + if is_stalled { REMINDER_SECONDS } else { STALL_SECONDS },
                _ => f64::INFINITY,
            };
        }
        lines
    }
}

/// Describes a service without the reason for its state, which has times that change with every message.
fn state(service: &ProgressRow) -> String {
    let ready = format!("{} of {} ready", service.ready, service.wanted);
    match &service.step {
        DeployStep::Waiting | DeployStep::Monitored | DeployStep::Done if !service.detail.is_empty() => {
            service.detail.clone()
        }
        DeployStep::Starting => format!("starting, {ready}"),
        DeployStep::Monitored => format!("{ready}, watching for failures"),
        step => step.to_string(),
    }
}

fn text(service: &ProgressRow, with_reason: bool) -> String {
    match with_reason && service.step == DeployStep::Starting && !service.detail.is_empty() {
        true => format!("{}: {}", state(service), service.detail),
        false => state(service),
    }
}

/// Describes one message in full.
pub(crate) fn progress_lines(progress: &DeployProgress) -> Vec<Line> {
    let mut lines = vec![Line::text(&progress.summary), Line::default()];
    lines.extend(progress.services.iter().map(|row| Line::text(&format!("  {}: {}", row.name, text(row, true)))));
    lines.extend(progress.failure.iter().flat_map(words::failure));
    lines.extend(progress.end.iter().flat_map(|end| &end.notes).map(|note| Line::text(note)));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(step: &str, detail: &str) -> DeployProgress {
        let database = ProgressRow { name: "db".into(), step: "done".into(), ..ProgressRow::default() };
        let web = ProgressRow { name: "web".into(), step: step.into(), detail: detail.into(), ..database.clone() };
        DeployProgress { summary: "Deploying.".into(), services: vec![database, web], ..DeployProgress::default() }
    }

    #[test]
    fn a_log_gets_each_advance_once_and_the_reason_only_after_a_stall() {
        let mut seen = Seen::default();
        let mut lines = |step, detail, now| {
            seen.learn(message(step, detail), now);
            seen.new_lines(now)
        };
        assert_eq!(lines("starting", "assigned", 0.0), ["Deploying.", "web: starting, 0 of 0 ready"]);
        assert!(lines("starting", "not healthy for 1 s", 1.0).is_empty());
        assert_eq!(lines("starting", "not healthy", 5.0), ["web: starting, 0 of 0 ready: not healthy"]);
        assert!(lines("starting", "not healthy for 9 s", 9.0).is_empty());
        assert_eq!(lines("done", "", 10.0), ["web: done"]);
        assert!(lines("done", "", 99.0).is_empty());
    }

    #[test]
    fn the_wait_for_a_backup_is_timed() {
        let mut seen = Seen::default();
        for (phase, now) in [("fetching", 0.0), ("backing-up", 2.0), ("backing-up", 5.0), ("applying", 9.0)] {
            assert!(seen.backup_time().is_none());
            seen.learn(DeployProgress { phase: phase.into(), ..DeployProgress::default() }, now);
        }
        seen.learn(DeployProgress::default(), 30.0);
        assert!(seen.backup_time().unwrap().render(false).contains("took 7 s"));
    }

    #[test]
    fn the_lines_of_a_failed_task_outlast_a_new_connection() {
        let failed = |lines| {
            let failure = Some(FailureReport { lines, ..FailureReport::default() });
            DeployProgress { failure, ..message("failed", "") }
        };
        let mut seen = Seen::default();
        seen.learn(failed(vec!["no such table".into()]), 0.0);
        seen.learn(failed(Vec::new()), 1.0);
        assert_eq!(seen.failure.unwrap().lines, ["no such table"]);
    }
}
