//! Prints the output of one run of a scheduled (cron) service, from the task's log. The swarm also stores the last
//! lines of each run, and those lines are printed if the log is unavailable.

use std::io;

use anyhow::Context;
use skep_model::monitoring::overview::ScheduledRunRow;

use crate::api::{Api, escaped};
use crate::log_stream::{self, write};
use crate::output::{Line, to_stderr};

pub(super) async fn print(api: &Api, run: &ScheduledRunRow) -> anyhow::Result<()> {
    let mut has_printed = false;
    let path = format!("/tasks/{}/logs?stdout=1&stderr=1", escaped(&run.task));
    let outcome = log_stream::read(api, &path, |stream, record| {
        has_printed = true;
        log_stream::print(stream, record)
    });
    let outcome = outcome.await;
    match &run.output {
        Some(end) if !has_printed => {
            if !end.is_empty() {
                to_stderr(&[Line::text("The task's log is not available. The history has kept its end:")]);
            }
            Ok(write(io::stdout(), end.as_bytes())?)
        }
        _ => outcome.with_context(|| format!("cannot read the output of run {}", run.run)),
    }
}
