//! Records in the swarm's state the status of a stack that is deployed automatically from a git branch.

use skep_control::following::followed;
use skep_model::deploys::stack::git::{GitSource, GitStatus};
use skep_node::{Node, NodeError};
use skep_store::Refused;

use crate::boxed;

/// A status is written again on a newer View if a webhook came in between, up to this many times.
const MAX_ATTEMPTS: u32 = 3;

/// Makes the leader look at a stack's branch now. Any manager can ask. Returns false if the stack follows no branch.
#[boxed]
pub async fn ask_to_look(node: &Node, stack: &str) -> Result<bool, NodeError> {
    let Some(source) = followed(&node.view()?, stack).cloned() else { return Ok(false) };
    update(node, stack, &source, &|old| GitStatus { is_asked: true, ..old.clone() }).await.map(|()| true)
}

/// Writes the status, unless it stays the same or the stack has another source by now.
pub(crate) async fn update(
    node: &Node,
    stack: &str,
    source: &GitSource,
    change: &(dyn Fn(&GitStatus) -> GitStatus + Sync),
) -> Result<(), NodeError> {
    let mut attempts = 1;
    loop {
        let view = node.view()?;
        let Some(stored) = view.get::<GitSource>(stack).filter(|stored| stored.spec == source) else { return Ok(()) };
        let status = change(stored.status);
        if status == *stored.status {
            return Ok(());
        }
        match node.write_status(view.put(stored.with_status(status))).await {
            Err(NodeError::Store(Refused::OutOfSequence)) if attempts < MAX_ATTEMPTS => attempts += 1,
            written => return written,
        }
    }
}
