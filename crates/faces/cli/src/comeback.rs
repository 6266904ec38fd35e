//! Waits until services are healthy again after a start, a restart or a restore. The manager decides when a service is
//! healthy. This module polls the manager and shows the progress.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use skep_model::monitoring::overview::{HealthState, ServiceRow, ServiceRowMode, StartProof, Tone};

use crate::api::{Api, PATIENCE, escaped, is_temporary, lacks_route};
use crate::output::{Line, to_stderr};
use crate::start_log::StartLog;

pub(crate) const POLL_PERIOD: Duration = Duration::from_millis(200);
/// A longer gap between two answers is a pause of the manager or of this process, and no time at fault.
const LONGEST_POLL: Duration = Duration::from_secs(5);
/// Time that started tasks must last.
pub(crate) const LASTING: Duration = Duration::from_secs(5);
/// A fault from before the command, or a program that exits until its database answers, needs this time to pass. It is
/// a sum, because a crash loop looks like a good start between two crashes.
const FAULT_TIME: Duration = Duration::from_secs(60);

/// The wait for one service.
pub(crate) struct Comeback {
    is_quiet: bool,
    /// The last state that was printed, and whether it had a cause.
    shown: (String, bool),
    followed_at: Instant,
    time_at_fault: Duration,
    back_since: Option<Instant>,
    log: StartLog,
}

/// Whether nothing more is to be expected of the service's tasks.
pub(crate) fn is_back(row: &ServiceRow) -> bool {
    let is_settled = !matches!(row.health.tone, Tone::Busy | Tone::Bad)
        && (row.running >= row.desired || row.health.state == HealthState::Exited);
    row.mode == ServiceRowMode::Scheduled
        || (is_settled && !matches!(row.start, StartProof::Pending | StartProof::Failed))
}

impl Comeback {
    pub(crate) fn new(is_quiet: bool) -> Self {
        Self {
            is_quiet,
            shown: Default::default(),
            followed_at: Instant::now(),
            time_at_fault: Duration::ZERO,
            back_since: None,
            log: StartLog::new(),
        }
    }

    /// Prints a change of the state and the log of a slow start. Fails if the service stays at fault.
    pub(crate) async fn follow(
        &mut self,
        api: &Api,
        shown_name: &str,
        row: &ServiceRow,
        is_there: bool,
    ) -> anyhow::Result<()> {
        let (name, health) = (&row.name, &row.health);
        let has_other_work = matches!(health.state, HealthState::Updating | HealthState::Stopping);
        let is_starting = row.start == StartProof::Pending && !has_other_work;
        let (tone, state) = if is_starting { (Tone::Busy, "starting") } else { (health.tone, health.state.as_str()) };
        // A start that takes so long that visitors notice says what it waits for.
        let cause = row.finding.as_ref().filter(|_| is_starting && health.tone == Tone::Bad);
        if self.shown != (state.to_owned(), cause.is_some()) && !self.is_quiet {
            self.shown = (state.to_owned(), cause.is_some());
            let cause = cause.map(|finding| format!(". {}", finding.says)).unwrap_or_default();
            to_stderr(&[Line::new(tone, shown_name, &format!(": {state}{cause}"))]);
        }
        let passed = std::mem::replace(&mut self.followed_at, Instant::now()).elapsed();
        if is_there {
            self.back_since.get_or_insert_with(Instant::now);
            return Ok(());
        }
        self.back_since = None;
        if !self.is_quiet && !matches!(state, "stopping" | "stopped") {
            let lines = self.log.news(api, name).await;
            to_stderr(&Vec::from_iter(lines.iter().map(|text| Line::text(&format!("{shown_name} | {text}")))));
        }
        if tone >= Tone::Warning {
            self.time_at_fault += passed.min(LONGEST_POLL);
        }
        ensure!(self.time_at_fault < FAULT_TIME, "{name}: {}\nSee `skep explain {name}`.", health.summary);
        Ok(())
    }

    pub(crate) fn has_lasted(&self) -> bool {
        self.back_since.is_some_and(|since| since.elapsed() > LASTING)
    }
}

/// Waits until the services with these ids are back, and have lasted for a few seconds.
pub(crate) async fn await_services(api: &Api, ids: Vec<String>, is_quiet: bool) -> anyhow::Result<()> {
    await_each(api, ids, is_quiet, Comeback::has_lasted).await
}

/// Waits until services are back that restart unchanged, with the same data.
pub(crate) async fn await_return(api: &Api, ids: Vec<String>, is_quiet: bool) -> anyhow::Result<()> {
    await_each(api, ids, is_quiet, |comeback| comeback.back_since.is_some()).await
}

/// Returns those of the services that are well now.
pub(crate) async fn well_ones(api: &Api, ids: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut well = Vec::new();
    for id in ids {
        if state_of(api, &id).await.is_ok_and(|row| is_back(&row)) {
            well.push(id);
        }
    }
    well
}

async fn state_of(api: &Api, id: &str) -> anyhow::Result<ServiceRow> {
    api.get(&format!("/skep/services/{}/state", escaped(id))).await
}

/// A manager of an older release cannot tell, and a service may be removed.
async fn await_each(api: &Api, ids: Vec<String>, is_quiet: bool, is_done: fn(&Comeback) -> bool) -> anyhow::Result<()> {
    let mut pending = BTreeMap::from_iter(ids.into_iter().map(|id| (id, Comeback::new(is_quiet))));
    let mut answered_at = Instant::now();
    while !pending.is_empty() {
        tokio::time::sleep(POLL_PERIOD).await;
        for (id, mut comeback) in std::mem::take(&mut pending) {
            match state_of(api, &id).await {
                Err(error)
                    if lacks_route(&error) || crate::api::refusal(&error) == Some(hyper::StatusCode::NOT_FOUND) =>
                {
                    continue;
                }
                Err(error) if is_temporary(&error) && answered_at.elapsed() < PATIENCE => {}
                answer => {
                    let row = answer.context("the state of its services is not known")?;
                    answered_at = Instant::now();
                    if row.desired == 0 || row.mode.is_job() || row.mode == ServiceRowMode::Scheduled {
                        continue;
                    }
                    comeback.follow(api, &row.name, &row, is_back(&row)).await?;
                }
            }
            pending.extend((!is_done(&comeback)).then_some((id, comeback)));
        }
    }
    Ok(())
}
