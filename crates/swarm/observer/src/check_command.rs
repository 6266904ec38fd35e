//! The leader's loop that runs the owner's command of a backup check, inside a container of the sealed copy.
//!
//! [`skep_control::stacks::sealed`] chooses the container, and judges the result.

use std::sync::Arc;

use skep_control::stacks::sealed::{DueCommand, command_ended, due_command};
use skep_model::deploys::automation::commands::CommandResult;
use skep_model::{TaskId, Timestamp};
use skep_node::{LeaderLoop, LoopHandle, LoopSpec, Node, NodeError};
use skep_store::View;
use tokio::task::JoinSet;

use crate::boxed;
use crate::commands::Execute;

/// Never returns.
#[boxed]
pub async fn run_check_commands(node: Node, execute: Arc<Execute>) {
    let loops = node.loops().clone();
    let make = move || -> Box<dyn LeaderLoop> {
        Box::new(CheckCommands { node: node.clone(), execute: execute.clone(), run: None })
    };
    loops.drive(LoopSpec::named("check-command"), Box::new(make)).await;
}

struct CheckCommands {
    node: Node,
    execute: Arc<Execute>,
    run: Option<Run>,
}

/// The command that this leader has started. Dropping it ends the call to the node.
struct Run {
    task: TaskId,
    call: JoinSet<Result<CommandResult, String>>,
    /// It is kept until it has been stored.
    result: Option<Result<CommandResult, String>>,
}

#[boxed]
impl LeaderLoop for CheckCommands {
    async fn step(&mut self, view: View, _: &LoopHandle) -> Result<Option<Timestamp>, NodeError> {
        let due = due_command(&view);
        self.run.take_if(|run| due.as_ref().is_none_or(|due| due.task != run.task));
        let Some(DueCommand { task, node, request }) = due else { return Ok(None) };
        let run = self.run.get_or_insert_with(|| {
            let mut call = JoinSet::new();
            call.spawn((self.execute)(node, request));
            Run { task, call, result: None }
        });
        if let Some(change) = run.result.as_ref().and_then(|result| command_ended(&view, &run.task, result)) {
            self.node.write_status(change).await?;
        }
        Ok(None)
    }

    async fn work_ended(&mut self) {
        let Some(run) = &mut self.run else { return std::future::pending().await };
        let Some(ended) = run.call.join_next().await else { return std::future::pending().await };
        run.result = Some(ended.unwrap_or_else(|error| Err(error.to_string())));
    }
}
