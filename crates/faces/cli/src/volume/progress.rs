//! Polls the daemon during a long operation, and shows the operation's progress: as bars on a terminal, and otherwise
//! as plain lines.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use skep_model::text::plain;

use crate::api::{Api, PATIENCE, is_temporary};
use crate::output::{replace, screen_size};

const SHORTEST_PERIOD: Duration = Duration::from_millis(10);
const LONGEST_PERIOD: Duration = Duration::from_millis(200);
const BAR_WIDTH: u64 = 20;
/// Without a terminal, a phase has a line for each of this many parts.
const LINES_PER_PHASE: u64 = 10;
/// Without a terminal, work that ends within this time prints only its result.
const QUIET_START: Duration = Duration::from_secs(2);

/// Requests one object again and again.
pub(crate) struct Poller<'a> {
    api: &'a Api,
    path: String,
    /// Time of the first request.
    began: Option<Instant>,
}

impl<'a> Poller<'a> {
    pub(crate) fn new(api: &'a Api, path: String) -> Self {
        Self { api, path, began: None }
    }

    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> anyhow::Result<T> {
        match self.began {
            Some(began) => tokio::time::sleep(period(began.elapsed())).await,
            None => self.began = Some(Instant::now()),
        }
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.api.get(&self.path).await {
                Err(error) if is_temporary(&error) && Instant::now() < deadline => {}
                answer => return answer,
            }
            tokio::time::sleep(LONGEST_PERIOD).await;
        }
    }
}

/// The period grows with the time that has passed, so that waiting adds at most a hundredth to the work's time.
fn period(elapsed: Duration) -> Duration {
    (elapsed / 100).clamp(SHORTEST_PERIOD, LONGEST_PERIOD)
}

/// The state of one piece of work.
pub(crate) struct Step {
    /// Tells this piece and its phase from all others.
    pub(crate) phase: String,
    pub(crate) text: String,
    pub(crate) done_bytes: u64,
    /// Zero if it is unknown.
    pub(crate) total_bytes: u64,
}

impl Step {
    /// Returns how many of `parts` equal parts are done.
    fn share(&self, parts: u64) -> u64 {
        self.done_bytes.saturating_mul(parts).checked_div(self.total_bytes).unwrap_or(0).min(parts)
    }

    fn bar(&self) -> String {
        let done = self.share(BAR_WIDTH);
        format!("[{}]", String::from_iter((0..BAR_WIDTH).map(|cell| if cell < done { '=' } else { ' ' })))
    }
}

/// Progress on standard error. Dropping it erases the bars.
pub(crate) enum Display {
    Quiet,
    /// The lines that are on the screen.
    Bars(Vec<String>),
    Lines {
        began: Instant,
        /// The phases, and their parts, that have had a line.
        printed: BTreeSet<(String, u64)>,
    },
}

impl Display {
    pub(crate) fn new(quiet: bool) -> Self {
        match quiet {
            true => Self::Quiet,
            false if io::stderr().is_terminal() => Self::Bars(Vec::new()),
            false => Self::Lines { began: Instant::now(), printed: BTreeSet::new() },
        }
    }

    pub(crate) fn show(&mut self, steps: &[Step]) {
        match self {
            Self::Quiet => {}
            Self::Bars(shown) => {
                let (columns, rows) = screen_size();
                replace(shown, bars(steps, columns, rows));
            }
            Self::Lines { began, .. } if began.elapsed() < QUIET_START => {}
            Self::Lines { printed, .. } => new_lines(printed, steps).iter().for_each(|line| eprintln!("{line}")),
        }
    }
}

impl Drop for Display {
    fn drop(&mut self) {
        if let Self::Bars(shown) = self {
            replace(shown, Vec::new());
        }
    }
}

/// Lines that wrap or scroll away cannot be overwritten, so the bars stay within the screen.
fn bars(steps: &[Step], columns: usize, rows: usize) -> Vec<String> {
    let line = |step: &Step| format!("{} {}", step.bar(), plain(&step.text)).chars().take(columns - 1).collect();
    steps.iter().take(rows - 1).map(line).collect()
}

fn new_lines(printed: &mut BTreeSet<(String, u64)>, steps: &[Step]) -> Vec<String> {
    let new = steps.iter().filter(|step| printed.insert((step.phase.clone(), step.share(LINES_PER_PHASE))));
    new.map(|step| plain(&step.text)).collect()
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;

    use super::*;

    fn step(phase: &str, done_bytes: u64, total_bytes: u64) -> Step {
        Step { phase: phase.into(), text: format!("{phase} {done_bytes}"), done_bytes, total_bytes }
    }

    #[test]
    fn the_bar_keeps_its_width_when_the_volume_is_empty_or_grows() {
        assert_eq!(step("", 0, 0).bar(), "[                    ]");
        assert_eq!(step("", 1, 4).bar(), "[=====               ]");
        assert_eq!(step("", u64::MAX, 4).bar(), "[====================]");
    }

    #[test]
    fn the_bars_fit_the_screen() {
        let steps = [step("data", 1, 2), step("log", 2, 2), step("more", 0, 2)];
        assert_eq!(bars(&steps, 27, 3), ["[==========          ] dat", "[====================] log"]);
    }

    #[test]
    fn a_log_gets_a_line_for_each_tenth_of_each_volume() {
        let mut printed = BTreeSet::new();
        assert_eq!(new_lines(&mut printed, &[step("data", 0, 100), step("log", 0, 100)]), ["data 0", "log 0"]);
        assert_eq!(new_lines(&mut printed, &[step("data", 9, 100), step("log", 10, 100)]), ["log 10"]);
    }

    #[test]
    fn polling_outlasts_an_election_and_a_restart_but_not_a_refusal() {
        let refused =
            |status| anyhow::Error::from(skep_client::Error::Refused { status, message: String::new(), kind: None });
        assert!(is_temporary(&refused(StatusCode::SERVICE_UNAVAILABLE)));
        assert!(is_temporary(&skep_client::Error::Connect { host: String::new(), source: "refused".into() }.into()));
        assert!(!is_temporary(&refused(StatusCode::UNAUTHORIZED)));
        assert!(!is_temporary(&crate::api::decode::<u32>(b"<html>").unwrap_err()));
    }
}
