//! Chooses the log lines that `explain` quotes. A log often says what no measurement can show, such as that a password
//! is wrong.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::monitoring::log_level::{LogLevel, log_level};
use skep_model::monitoring::overview::LogLine;
use skep_model::services::service::Service;
use skep_model::services::task::{Task, TaskState};
use skep_model::time::in_words;
use skep_store::View;

use crate::causes;
use crate::saturation::NOISY_START;

/// Number of a log's last lines among which errors are looked for.
pub const READ_LINES: usize = 500;
const MAX_SERVICES: usize = 6;
const MAX_TASKS: usize = 3;
const MAX_QUOTES: usize = 3;
const MAX_LETTERS: usize = 300;
const BEFORE_TROUBLE: Duration = Duration::from_mins(15);
/// Without a finding, older errors are over.
const WITHOUT_TROUBLE: Duration = Duration::from_mins(2);

/// Returns the tasks whose logs are read, for each service on the graph. The deepest service is first.
pub fn tasks_to_read<'a>(view: &'a View, service: &'a Service, now: Timestamp) -> Vec<Vec<&'a Task>> {
    let of_service = |member: &Service| {
        let started = view.tasks_of_service(&member.id).filter(|task| task.has_run() && !view.is_lost(task));
        let mut tasks = Vec::from_iter(started.map(|task| &**task));
        let just_failed = |task: &&Task| has_failed(task) && now.since(task.status.at) < WITHOUT_TROUBLE;
        if let Some(crashed) = tasks.iter().copied().filter(just_failed).max_by_key(|task| task.status.at) {
            return vec![crashed];
        }
        tasks.sort_by_key(|task| (task.is_live(), task.meta.created_at));
        tasks.split_off(tasks.len().saturating_sub(MAX_TASKS))
    };
    let mut all = Vec::from_iter(causes::with_used(view, service).take(MAX_SERVICES).map(of_service));
    all.reverse();
    all
}

/// `trouble_began` is `None` for a service without findings.
pub fn read_since(task: &Task, trouble_began: Option<Timestamp>, now: Timestamp) -> Timestamp {
    let since = trouble_began.map_or(now.minus(WITHOUT_TROUBLE), |began| began.minus(BEFORE_TROUBLE));
    let end_of_start = task.ran_since.filter(|_| task.is_live()).map(|started| started.plus(NOISY_START));
    end_of_start.filter(|end| now.since(*end) > WITHOUT_TROUBLE).map_or(since, |end| end.max(since))
}

fn has_failed(task: &Task) -> bool {
    task.status.state == TaskState::Failed
}

/// Returns the least level that is quoted if the logs of these tasks have nothing graver. `None` asks for the last
/// lines, whatever they say, since a crashed program has given its reason there.
pub fn lowest_level(tasks: &[&Task], is_in_trouble: bool) -> Option<LogLevel> {
    match is_in_trouble {
        true if tasks.iter().all(|task| has_failed(task)) => None,
        true => Some(LogLevel::Warning),
        false => Some(LogLevel::Error),
    }
}

/// Returns the last different lines of the gravest level that one service has logged, the oldest first.
pub fn quote(mut lines: Vec<LogLine>, lowest: Option<LogLevel>, now: Timestamp) -> Vec<String> {
    lines.sort_by(|one, other| other.time.cmp(&one.time));
    let wanted = lines.iter().filter_map(|line| log_level(&line.text)).max().max(lowest);
    let is_wanted = |text: &str| if lowest.is_none() { !text.trim().is_empty() } else { log_level(text) == wanted };
    let mut known = BTreeSet::new();
    // Lines that differ only in their numbers, such as times and ids, say the same.
    let mut is_new = |text: &str| known.insert(text.replace(|letter: char| letter.is_ascii_digit(), ""));
    let chosen = lines.iter().filter(|line| is_wanted(&line.text) && is_new(&line.text));
    let mut quotes = Vec::from_iter(chosen.take(MAX_QUOTES).map(|LogLine { time, source, text, .. }| {
        let age = now.since(Timestamp::parse_rfc3339(time).unwrap_or(now)).max(Duration::from_secs(1));
        format!("{source}, {} ago: {:.MAX_LETTERS$}", in_words(age), text.trim())
    }));
    quotes.reverse();
    quotes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quoted(texts: &[&str], lowest: Option<LogLevel>) -> Vec<String> {
        let lines = (1..).zip(texts).map(|(second, text)| LogLine {
            time: Timestamp::from_secs(second).sortable(),
            source: "db.1".to_owned(),
            text: (*text).to_owned(),
            ..LogLine::default()
        });
        quote(lines.collect(), lowest, Timestamp::from_secs(11))
    }

    #[test]
    fn an_error_is_quoted_once_and_a_warning_only_for_lack_of_errors() {
        let texts = ["FATAL: no room", "[7] ERROR: denied", "[81] ERROR: denied", "WARN: slow", "ready"];
        let expected = ["db.1, 10 seconds ago: FATAL: no room", "db.1, 8 seconds ago: [81] ERROR: denied"];
        assert_eq!(quoted(&texts, Some(LogLevel::Warning)), expected);
        assert_eq!(quoted(&texts[3..], Some(LogLevel::Warning)), ["db.1, 10 seconds ago: WARN: slow"]);
        assert_eq!(quoted(&texts[3..], Some(LogLevel::Error)), [""; 0]);
        assert_eq!(quoted(&["KEY: must be set"], None), ["db.1, 10 seconds ago: KEY: must be set"]);
    }
}
