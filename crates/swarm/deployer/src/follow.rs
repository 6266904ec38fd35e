//! The leader's loop that looks at followed branches, and deploys their new commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_access::Caller;
use skep_access::git::role_of;
use skep_control::following::{Look, followed, schedule, settle, status_after};
use skep_model::ErrorKind;
use skep_model::error::sentence;
use skep_model::stack::git::{GitIdentity, GitSource, GitStatus};
use skep_node::{Node, NodeError, audit};
use skep_os::clock::now;
use skep_store::{Refused, View};
use tokio::task::{AbortHandle, JoinSet};

use crate::boxed;
use crate::deployer::{Author, Deployer, Host, Purpose};
use crate::git::GitError;

/// A status is written again on a newer View if a webhook came in between, up to this many times.
const MAX_ATTEMPTS: u32 = 3;

/// Never returns. While this host does not lead, or no stack follows a branch, it sets no timer.
#[boxed]
pub async fn follow_branches(deployer: Arc<Deployer>, host: Arc<dyn Host>) {
    let mut changes = deployer.node.changes();
    let mut looks = JoinSet::new();
    let mut running = BTreeMap::<String, (GitSource, AbortHandle)>::new();
    let mut looked = BTreeMap::new();
    loop {
        let view = view_of_leader(&deployer.node);
        let source_of = |stack: &str| followed(view.as_ref()?, stack);
        looked.retain(|stack: &String, _| source_of(stack).is_some());
        running.retain(|stack, (source, look)| {
            if look.is_finished() {
                looked.insert(stack.clone(), now());
                return false;
            }
            let is_wanted = source_of(stack) == Some(source);
            if !is_wanted {
                look.abort();
            }
            is_wanted
        });
        let present = now();
        let mut next = None;
        for (stack, at) in view.iter().flat_map(|view| schedule(view, &looked, present)) {
            let Some(source) = source_of(stack).filter(|_| !running.contains_key(stack)) else { continue };
            if at <= present {
                let look =
                    looks.spawn(look_and_record(deployer.clone(), host.clone(), stack.to_owned(), source.clone()));
                running.insert(stack.to_owned(), (source.clone(), look));
            } else if next.is_none_or(|next| at < next) {
                next = Some(at);
            }
        }
        drop(view);
        let rest = async {
            match next {
                Some(next) => tokio::time::sleep(next.since(present)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            Ok(()) = changes.changed() => {}
            Some(_) = looks.join_next() => {}
            () = rest => {}
        }
    }
}

/// Returns `None` unless this host leads, and some stack follows a branch.
fn view_of_leader(node: &Node) -> Option<View> {
    node.view_as_leader().filter(|view| view.all::<GitSource>().next().is_some())
}

/// Makes the leader look at a stack's branch now. Any manager can ask. Returns false if the stack follows no branch.
#[boxed]
pub async fn ask_to_look(node: &Node, stack: &str) -> Result<bool, NodeError> {
    let Some(source) = followed(&node.view()?, stack).cloned() else { return Ok(false) };
    update(node, stack, &source, &|old| GitStatus { is_asked: true, ..old.clone() }).await.map(|()| true)
}

async fn look_and_record(deployer: Arc<Deployer>, host: Arc<dyn Host>, stack: String, source: GitSource) {
    let node = &deployer.node;
    let recorded = async {
        // A webhook during the look must cause another.
        update(node, &stack, &source, &|old| GitStatus { is_asked: false, ..old.clone() }).await?;
        let attempt = Box::pin(look(&deployer, &*host, &stack, &source));
        let result = audit::by(format!("git {}", source.identity.name()), attempt).await;
        let result = result.unwrap_or_else(|error| Look::Failed { reason: first_line(&error) });
        match &result {
            Look::Accepted { commit } => tracing::info!(stack, commit, "took a commit of the followed branch"),
            Look::Refused { commit, reason } => {
                tracing::warn!(stack, commit, reason, "refused a commit of the followed branch")
            }
            Look::Failed { reason } => tracing::debug!(stack, reason, "cannot follow the branch"),
            Look::Unchanged => {}
        }
        update(node, &stack, &source, &|old| status_after(old, &result)).await
    };
    if let Err(error) = recorded.await {
        tracing::warn!(stack, error = sentence(&error), "cannot store the state of a followed branch");
    }
}

/// An error is not the fault of the commit.
async fn look(deployer: &Deployer, host: &dyn Host, stack: &str, source: &GitSource) -> Result<Look, NodeError> {
    let node = &deployer.node;
    let before = author(node, source)?;
    let remote = deployer.remote(&before, stack, &source.wish).await?;
    let head = remote.head().await?;
    if let Some(known) = settle(&node.view()?, stack, &head.commit) {
        return Ok(known);
    }
    let ready =
        match deployer.prepare_commit(host, &before, stack, &source.wish, (remote, &head), Purpose::Deploy).await {
            Ok(ready) => ready,
            Err(GitError::Refused(error)) => return refusal(head.commit, error),
            Err(unreadable) => return Err(unreadable.into()),
        };
    // A build takes long, and the role or the stack may have changed meanwhile.
    let (view, after) = (node.view()?, author(node, source)?);
    if followed(&view, stack) != Some(source) || after.caller != before.caller {
        return Ok(Look::Unchanged);
    }
    if let Some(known) = settle(&view, stack, &ready.commit) {
        return Ok(known);
    }
    match node.stack_deploy(&after.caller, ready.deployment).await {
        Ok(_) => Ok(Look::Accepted { commit: ready.commit }),
        Err(error) => refusal(ready.commit, error),
    }
}

/// Blames the commit, unless the swarm was at fault.
fn refusal(commit: String, error: NodeError) -> Result<Look, NodeError> {
    match error.kind() {
        ErrorKind::Unavailable | ErrorKind::Internal => Err(error),
        _ => Ok(Look::Refused { commit, reason: first_line(&error) }),
    }
}

/// Every role reads the status. Further lines quote the Compose file or a build's output.
fn first_line(error: &NodeError) -> String {
    sentence(error).lines().next().unwrap_or_default().to_owned()
}

fn author(node: &Node, source: &GitSource) -> Result<Author, NodeError> {
    let role = role_of(&node.view()?, &source.identity, now()).map_err(NodeError::Forbidden)?;
    let label = match &source.identity {
        GitIdentity::Owner => source.identity.name().to_owned(),
        GitIdentity::Account { name, .. } => format!("account {name}"),
        GitIdentity::Token { name, .. } => format!("token {name}"),
    };
    Ok(Author { label, caller: Caller { role, session: None } })
}

/// Writes the status, unless it stays the same or the stack has another source by now.
async fn update(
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
