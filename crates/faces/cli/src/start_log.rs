//! Reads the newest log lines of a service that is slow to start, so that the waiting user sees what the service is
//! doing.

use std::time::{Duration, Instant};

use skep_model::monitoring::overview::LogLine;

use crate::api::{Api, query};

/// A start that is over before this time shows no lines.
const SLOW_START: Duration = Duration::from_secs(15);
const READ_PERIOD: Duration = Duration::from_secs(3);
/// A node that does not answer must not hold the watching up.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const LINES_PER_READ: usize = 5;

pub(crate) struct StartLog {
    begun: Instant,
    due: Instant,
    /// Time of the last line that was returned.
    read_until: String,
}

impl StartLog {
    pub(crate) fn new() -> Self {
        let begun = Instant::now();
        Self { begun, due: begun + SLOW_START, read_until: String::new() }
    }

    /// Returns the last lines since the previous call. They are a courtesy, so a failure gives none.
    pub(crate) async fn news(&mut self, api: &Api, service: &str) -> Vec<String> {
        if Instant::now() < self.due {
            return Vec::new();
        }
        // An age, because the clocks may differ. Earlier lines are those of the old tasks.
        let (since, tail) = (format!("{}s", self.begun.elapsed().as_secs()), LINES_PER_READ.to_string());
        let path = format!("/skep/logs{}", query(&[("service", service), ("since", &since), ("tail", &tail)]));
        let answer = tokio::time::timeout(READ_TIMEOUT, api.call("GET", &path, Vec::new())).await;
        self.due = Instant::now() + READ_PERIOD;
        let Ok(Ok(body)) = answer else { return Vec::new() };
        let all = serde_json::Deserializer::from_slice(&body).into_iter::<LogLine>().map_while(Result::ok);
        let mut lines = Vec::from_iter(all.filter(|line| !line.source.is_empty() && line.time > self.read_until));
        lines.sort_by(|one, other| one.time.cmp(&other.time));
        lines.last().into_iter().for_each(|last| self.read_until.clone_from(&last.time));
        lines.drain(lines.len().saturating_sub(LINES_PER_READ)..).map(|line| line.text).collect()
    }
}
