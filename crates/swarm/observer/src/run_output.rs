//! The leader's loop that copies the end of each scheduled run's output into its history. The task's own log goes with
//! its container, after five more runs by default.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use skep_model::automation::AutomationRecord;
use skep_model::automation::cron::append_output;
use skep_model::service::Service;
use skep_model::{TaskId, Timestamp};
use skep_node::{LogRequest, Node, NodeError};
use skep_store::View;
use tokio::time::{sleep, timeout};

use crate::boxed;

/// Changes of the state within this time are handled together.
const DEBOUNCE: Duration = Duration::from_millis(250);
const LOG_TIMEOUT: Duration = Duration::from_secs(15);
const LAST_LINES: u64 = 50;
const PARALLEL_LOGS: usize = 8;

/// Never returns. It sets no timer while nothing changes.
#[boxed]
pub async fn keep_run_output(node: Node) {
    let mut changes = node.changes();
    while changes.changed().await.is_ok() {
        sleep(DEBOUNCE).await;
        let lacking = node.view_as_leader().map_or_else(Vec::new, |view| without_output(&view));
        let copies = Vec::from_iter(lacking.into_iter().map(|(service, task)| copy(&node, service, task)));
        stream::iter(copies).buffer_unordered(PARALLEL_LOGS).collect::<()>().await;
    }
}

/// Returns one ended run's task of each service. A new leader first lets the task's node report.
fn without_output(view: &View) -> Vec<(Arc<Service>, TaskId)> {
    let lacking = view.all::<AutomationRecord>().filter_map(|record| {
        let runs = record.spec.timetable.as_ref()?.runs.iter();
        let task = runs.filter(|run| run.output.is_none()).find_map(|run| run.task.clone())?;
        let host = view.task(&task).and_then(|task| view.node(task.node_id.as_ref()?));
        let is_awaited = host.is_some_and(|host| host.status.state == skep_model::node::NodeState::Unknown);
        (!is_awaited).then_some((view.find_service(record.name).ok()?.clone(), task))
    });
    lacking.collect()
}

/// A write that is refused has met another change, which causes the next attempt.
async fn copy(node: &Node, service: Arc<Service>, task: TaskId) {
    let output = match timeout(LOG_TIMEOUT, read(node, &task)).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) => format!("(skep could not read the output: {:.300})\n", error.to_string()),
        Err(_) => "(skep could not read the output: its node did not answer)\n".to_owned(),
    };
    let Some(view) = node.view_as_leader() else { return };
    let change = view.edit_automation(&service, |record| {
        let mut runs = record.timetable.iter_mut().flat_map(|timetable| &mut timetable.runs);
        if let Some(run) = runs.find(|run| run.task.as_ref() == Some(&task)) {
            run.output = Some(output);
        }
    });
    if let Err(error) = node.write_status(change).await {
        tracing::debug!(service = service.spec.name, %error, "cannot store the output of a run");
    }
}

async fn read(node: &Node, task: &TaskId) -> Result<String, NodeError> {
    let request =
        LogRequest { stdout: true, stderr: true, follow: false, since: Timestamp::ZERO, tail: Some(LAST_LINES) };
    let mut lines = node.task_logs(task.as_str(), request).await?;
    let mut output = String::new();
    while let Some(line) = lines.recv().await {
        append_output(&mut output, &line?.data);
    }
    Ok(output)
}
