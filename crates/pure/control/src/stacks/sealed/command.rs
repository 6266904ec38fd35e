//! The owner's command in a backup check: chooses the container of the sealed copy in which it runs, and records its
//! result.
//!
//! The command changes only the copy, so a new leader simply runs it again.

use skep_model::deploys::automation::commands::{CommandRequest, CommandResult};
use skep_model::deploys::automation::cron::append_output;
use skep_model::deploys::stack::Failure;
use skep_model::deploys::stack::sealed::{CheckCommand, CopyProgress, CopyPurpose, CopyStage, SealedCopy};
use skep_model::resource::Stored;
use skep_model::services::task::{Task, TaskState};
use skep_model::{NodeId, TaskId};
use skep_store::{Change, View};

use super::{Work, failure};

/// A command that the leader must run on a node. Its result goes to [`command_ended`].
#[derive(Debug, PartialEq, Eq)]
pub struct DueCommand {
    pub task: TaskId,
    pub node: NodeId,
    pub request: CommandRequest,
}

fn running(view: &View) -> Option<(Stored<'_, SealedCopy>, &Task)> {
    view.all::<SealedCopy>().find_map(|copy| match &copy.status.stage {
        CopyStage::RunningCommand(task) => Some((copy, &**view.task(task)?)),
        _ => None,
    })
}

pub fn due_command(view: &View) -> Option<DueCommand> {
    let (copy, task) = running(view)?;
    let CopyPurpose::BackupCheck(Some(command)) = &copy.spec.purpose else { return None };
    let container = task.status.container.as_ref()?.container_id.clone();
    let request = CommandRequest { container, command: command.words.clone(), ..CommandRequest::default() };
    Some(DueCommand { task: task.id.clone(), node: task.node_id.clone()?, request })
}

/// Returns the change that records the result, or `None` if no check waits for it. An error says why the node's answer
/// is missing.
pub fn command_ended(view: &View, task: &TaskId, result: &Result<CommandResult, String>) -> Option<Change> {
    let (copy, task) = running(view).filter(|(_, running)| running.id == *task)?;
    let reason = match result.as_ref().map(|result| result.exit_code) {
        Ok(Some(0)) => None,
        Ok(Some(code)) => Some(format!("the command failed with exit code {code}")),
        Ok(None) => Some("the command could not be started".to_owned()),
        Err(reason) => Some(format!("the command's result is unknown, because {reason:.300}")),
    };
    let mut printed = result.as_ref().map(|result| result.output.clone()).unwrap_or_default();
    view.mask_of([&*task.spec]).apply(&mut printed);
    // A node's answer is not trusted to be short.
    let mut output = String::new();
    append_output(&mut output, printed.as_bytes());
    let progress = CopyProgress { stage: CopyStage::CommandEnded(reason), output, ..copy.status.clone() };
    Some(view.put(copy.with_status(progress)))
}

impl Work<'_> {
    pub(super) fn begin_command(&mut self, command: &CheckCommand) -> Result<(), Failure> {
        let service = self.view.services_of(&self.progress.stack).find(|it| it.spec.short_name() == command.service);
        let tasks = service.into_iter().flat_map(|service| self.view.tasks_of_service(&service.id));
        let task = tasks.filter(|it| it.is_wanted() && it.status.state == TaskState::Running).min_by_key(|it| it.slot);
        let task = task.ok_or_else(|| failure(format!("{} has no running task for the command", command.service)))?;
        self.progress.stage = CopyStage::RunningCommand(task.id.clone());
        Ok(())
    }

    /// A container that stops ends its command, so only a task that is gone needs a rule of its own.
    pub(super) fn await_command(&self, task: &TaskId) -> Result<(), Failure> {
        self.deploy()?;
        self.view.task(task).map(drop).ok_or_else(|| failure("the command's task was removed".to_owned()))
    }
}
