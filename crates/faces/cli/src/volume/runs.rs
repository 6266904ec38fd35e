//! Shows the progress of a backup or a restore until it has ended, and reports its result for each volume.

use anyhow::{Context, bail};
use skep_model::data::backup::SWARM_STATE;
use skep_model::monitoring::overview::{JobRow, JobRowState, RunRow, RunRowState};
use skep_model::text::plain;

use super::progress::{Display, Poller, Step};
use crate::api::{Api, escaped};

pub(super) const RUNS: &str = "/skep/backup-runs";

/// Returns the run once it has ended, well or not.
pub(crate) async fn follow(api: &Api, id: &str, quiet: bool) -> anyhow::Result<RunRow> {
    let mut poller = Poller::new(api, format!("{RUNS}/{}", escaped(id)));
    let mut display = Display::new(quiet);
    loop {
        let lost = "cannot follow the run, which may still be under way: see `skep volume inspect`";
        let run: RunRow = poller.next().await.context(lost)?;
        if !run.ended_at.is_empty() {
            return Ok(run);
        }
        let unfinished = run.jobs.iter().filter(|job| !matches!(job.state, JobRowState::Done | JobRowState::Failed));
        display.show(&Vec::from_iter(unfinished.map(step)));
    }
}

fn subject(job: &JobRow) -> &str {
    skep_model::data::backup::subject(&job.volume)
}

pub(crate) fn step(job: &JobRow) -> Step {
    Step {
        phase: format!("{} {}", job.volume, job.state),
        text: format!("{}: {}", subject(job), job.progress),
        done_bytes: job.done_bytes,
        total_bytes: job.total_bytes.unwrap_or(0),
    }
}

/// Returns a line for each volume that has succeeded. The swarm's state, which comes along, is last.
pub(crate) fn results(run: &RunRow) -> Vec<String> {
    let mut done = Vec::from_iter(run.jobs.iter().filter(|job| job.state == JobRowState::Done));
    done.sort_by_key(|job| job.volume == SWARM_STATE);
    done.into_iter().map(|job| plain(&step(job).text)).collect()
}

/// Fails unless every volume has succeeded.
pub(crate) fn check(run: &RunRow) -> anyhow::Result<()> {
    let failed = run.jobs.iter().filter(|job| job.state == JobRowState::Failed);
    let reasons = failed.map(|job| plain(&format!("the {} of {} failed: {}", run.kind, subject(job), job.error)));
    let reasons = Vec::from_iter(reasons);
    match &run.state {
        RunRowState::Done => Ok(()),
        RunRowState::Cancelled => bail!("the {} was cancelled", run.kind),
        state if reasons.is_empty() => bail!("the {} has ended in the state {state}", run.kind),
        _ => bail!(reasons.join("\n")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_succeeds_only_if_every_volume_does() {
        let job = |volume: &str, state: &str, text: &str| JobRow {
            volume: volume.into(),
            state: state.into(),
            progress: text.into(),
            error: text.into(),
            ..JobRow::default()
        };
        let jobs = vec![
            job(SWARM_STATE, "done", "saved"),
            job("data", "done", "saved"),
            job("log", "failed", "the hook\nsaid \x1b[2Jno"),
        ];
        let mut run = RunRow { kind: "backup".into(), state: "failed".into(), jobs, ..RunRow::default() };
        assert_eq!(results(&run), ["data: saved", "the swarm's state: saved"]);
        assert_eq!(check(&run).unwrap_err().to_string(), "the backup of log failed: the hook said no");
        run.jobs.pop();
        for (state, is_success) in [("done", true), ("cancelled", false), ("of a newer release", false)] {
            run.state = state.into();
            assert_eq!(check(&run).is_ok(), is_success, "{state}");
        }
    }
}
