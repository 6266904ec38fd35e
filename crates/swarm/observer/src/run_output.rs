//! The leader's loop that saves the last lines of output from each run of a service that runs on a schedule.
//!
//! The lines go into the service's history of runs. They would otherwise be lost, because a run's log is deleted with
//! its container, by default after five more runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use skep_model::deploys::automation::AutomationRecord;
use skep_model::deploys::automation::cron::append_output;
use skep_model::services::service::Service;
use skep_model::{TaskId, Timestamp};
use skep_node::{LeaderLoop, LogRequest, LoopHandle, LoopSpec, Node, NodeError};
use skep_store::View;
use tokio::time::{Instant, timeout};

use crate::boxed;

const LOG_TIMEOUT: Duration = Duration::from_secs(15);
const LAST_LINES: u64 = 50;
const PARALLEL_LOGS: usize = 8;
/// Time for which a node that does not answer is asked again. After that the history says so.
const PATIENCE: Duration = Duration::from_mins(2);

/// Never returns.
#[boxed]
pub async fn keep_run_output(node: Node) {
    let loops = node.loops().clone();
    let make = move || Box::new(RunOutput { node: node.clone(), first_asked: BTreeMap::new() }) as Box<dyn LeaderLoop>;
    loops.drive(LoopSpec::named("run-output"), Box::new(make)).await;
}

struct RunOutput {
    node: Node,
    first_asked: BTreeMap<TaskId, Instant>,
}

#[boxed]
impl LeaderLoop for RunOutput {
    async fn step(&mut self, view: View, handle: &LoopHandle) -> Result<Option<Timestamp>, NodeError> {
        let lacking = without_output(&view);
        let first_asked = |task: &TaskId| self.first_asked.get(task).copied().unwrap_or_else(Instant::now);
        self.first_asked = lacking.iter().map(|(_, task)| (task.clone(), first_asked(task))).collect();
        let copies = Vec::from_iter(lacking.into_iter().map(|(service, task)| {
            let is_last_try = self.first_asked[&task].elapsed() >= PATIENCE;
            let name = service.spec.name.clone();
            handle.isolate(move || format!("service {name}"), copy(&self.node, service, task, is_last_try)).boxed()
        }));
        let outcomes: Vec<_> = stream::iter(copies).buffer_unordered(PARALLEL_LOGS).collect().await;
        let due = outcomes.into_iter().flatten().collect::<Result<Vec<_>, _>>()?;
        Ok(due.into_iter().flatten().min())
    }
}

/// Returns one ended run's task of each service. A new leader first lets the task's node report.
fn without_output(view: &View) -> Vec<(Arc<Service>, TaskId)> {
    let lacking = view.all::<AutomationRecord>().filter_map(|record| {
        let runs = record.spec.timetable.as_ref()?.runs.iter();
        let task = runs.filter(|run| run.output.is_none()).find_map(|run| run.task.clone())?;
        let host = view.task(&task).and_then(|task| view.node(task.node_id.as_ref()?));
        let is_awaited = host.is_some_and(|host| host.status.state == skep_model::nodes::node::NodeState::Unknown);
        (!is_awaited).then_some((view.find_service(record.name).ok()?.clone(), task))
    });
    lacking.collect()
}

/// Returns the time of the next try, if the node has not answered.
async fn copy(
    node: &Node,
    service: Arc<Service>,
    task: TaskId,
    is_last_try: bool,
) -> Result<Option<Timestamp>, NodeError> {
    let mut output = match timeout(LOG_TIMEOUT, read(node, &task)).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) => format!("(skep could not read the output: {:.300})\n", error.to_string()),
        Err(_) if is_last_try => "(skep could not read the output: its node did not answer)\n".to_owned(),
        Err(_) => return Ok(Some(skep_os::clock::now())),
    };
    let view = node.view()?;
    view.mask_of([view.task(&task).map_or(&service.spec.task, |task| &*task.spec)]).apply(&mut output);
    let change = view.edit_automation(&service, |record| {
        let mut runs = record.timetable.iter_mut().flat_map(|timetable| &mut timetable.runs);
        if let Some(run) = runs.find(|run| run.task.as_ref() == Some(&task)) {
            run.output = Some(output);
        }
    });
    node.write_status(change).await.map(|()| None)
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
