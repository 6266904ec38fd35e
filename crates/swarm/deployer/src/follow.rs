//! The leader's loop for stacks that are deployed automatically from git: it polls each stack's branch, and deploys new
//! commits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_access::git::{role_of, role_of_push};
use skep_access::{Caller, Deployment, Intent};
use skep_control::following::{Backoff, Look, followed, needs_admin, schedule, settle, status_after_look_at};
use skep_forge::ci::{Choice, Verdict};
use skep_model::deploys::stack::Stack;
use skep_model::deploys::stack::git::{CommitFiles, GitIdentity, GitSource, GitStatus};
use skep_model::deploys::stack::previews::PreviewRules;
use skep_model::error::sentence;
use skep_model::{ErrorKind, Timestamp};
use skep_node::{LeaderLoop, LoopHandle, LoopSpec, Node, NodeError, audit};
use skep_os::clock::now;
use skep_store::{Format, View};
use tokio::task::{AbortHandle, JoinSet};

use crate::boxed;
use crate::deployer::{Author, Deployer, Host, Purpose};
use crate::forge::CiReader;
use crate::git::{GitError, Head, Remote};
use crate::git_status::update;
use crate::green_commits::{CiLook, CiMemory};

/// Least time between two looks for a newer commit during a build, after a webhook has asked for one.
const PAUSE_IN_BUILD: Duration = Duration::from_secs(5);

const LOOP: LoopSpec = LoopSpec {
    name: "git",
    is_outward: true,
    debounce: Duration::ZERO,
    is_concerned: |event| event.is_about::<GitSource>() || event.is_about::<Stack>(),
};

/// Never returns.
#[boxed]
pub async fn follow_branches(deployer: Arc<Deployer>, host: Arc<dyn Host>) {
    let loops = deployer.node.loops().clone();
    let make = move || -> Box<dyn LeaderLoop> {
        let (deployer, host) = (deployer.clone(), host.clone());
        Box::new(Follower {
            deployer,
            host,
            looks: JoinSet::new(),
            running: BTreeMap::new(),
            looked: BTreeMap::new(),
            pauses: BTreeMap::new(),
        })
    };
    loops.drive(LOOP, Box::new(make)).await;
}

/// The pauses that one look at a stack passes on to the next.
#[derive(Default)]
struct Pauses {
    backoff: Option<Backoff>,
    ci: CiMemory,
}

struct Follower {
    deployer: Arc<Deployer>,
    host: Arc<dyn Host>,
    /// Each ends with its stack, and the pauses for the next look.
    looks: JoinSet<(String, Option<Pauses>)>,
    /// The looks under way, by stack.
    running: BTreeMap<String, (GitSource, AbortHandle)>,
    /// The end of the last look at each stack.
    looked: BTreeMap<String, Timestamp>,
    pauses: BTreeMap<String, Pauses>,
}

#[boxed]
impl LeaderLoop for Follower {
    async fn step(&mut self, view: View, handle: &LoopHandle) -> Result<Option<Timestamp>, NodeError> {
        self.forget_ended_looks(&view);
        let present = now();
        let mut times = Vec::new();
        for (stack, at) in schedule(&view, &self.looked, present) {
            match followed(&view, stack) {
                Some(_) if self.running.contains_key(stack) => {}
                Some(source) if at <= present => self.begin_look(stack, source, handle.clone()),
                Some(_) | None => times.push(at),
            }
        }
        Ok(times.into_iter().min())
    }

    async fn work_ended(&mut self) {
        let Some(ended) = self.looks.join_next().await else { return std::future::pending().await };
        if let Ok((stack, Some(pauses))) = ended {
            self.pauses.insert(stack, pauses);
        }
    }
}

impl Follower {
    /// Also stops the looks at sources that have changed.
    fn forget_ended_looks(&mut self, view: &View) {
        self.looked.retain(|stack, _| followed(view, stack).is_some());
        self.pauses.retain(|stack, _| followed(view, stack).is_some());
        self.running.retain(|stack, (source, look)| {
            if look.is_finished() {
                self.looked.insert(stack.clone(), now());
                return false;
            }
            let is_wanted = followed(view, stack) == Some(source);
            if !is_wanted {
                look.abort();
            }
            is_wanted
        });
    }

    fn begin_look(&mut self, stack: &str, source: &GitSource, handle: LoopHandle) {
        let pauses = self.pauses.remove(stack).unwrap_or_default();
        let look = look_and_record(self.deployer.clone(), self.host.clone(), stack.to_owned(), source.clone(), pauses);
        let name = stack.to_owned();
        let look = self.looks.spawn(async move {
            let pauses = handle.isolate(|| format!("stack {name}"), Box::pin(look)).await;
            (name, pauses)
        });
        self.running.insert(stack.to_owned(), (source.clone(), look));
    }
}

/// Returns the pauses for the next look.
async fn look_and_record(
    deployer: Arc<Deployer>,
    host: Arc<dyn Host>,
    stack: String,
    source: GitSource,
    mut pauses: Pauses,
) -> Pauses {
    let node = &deployer.node;
    let recorded = async {
        let is_asked = node.view()?.get::<GitSource>(&stack).is_some_and(|stored| stored.status.is_asked);
        // A webhook during the look must cause another.
        update(node, &stack, &source, &|old| GitStatus { is_asked: false, ..old.clone() }).await?;
        if let Err(error) = Box::pin(look_for_previews(&deployer, &stack, &source, is_asked)).await {
            tracing::warn!(stack, error = first_line(&error), "cannot look for the branches that get previews");
        }
        let attempt = Box::pin(look(&deployer, &*host, &stack, &source, &mut pauses, is_asked));
        let result = audit::by(format!("git {}", source.identity.name()), attempt).await;
        let (result, head) =
            result.unwrap_or_else(|error| (Look::Failed { reason: first_line(&error) }, String::new()));
        match &result {
            Look::Accepted { commit, .. } => tracing::info!(stack, commit, "took a commit of the followed branch"),
            Look::Superseded => tracing::info!(stack, "cancelled a build, because the branch has a newer commit"),
            Look::Refused { commit, reason } => {
                tracing::warn!(stack, commit, reason, "refused a commit of the followed branch")
            }
            Look::Failed { reason } => tracing::debug!(stack, reason, "cannot follow the branch"),
            Look::Postponed { commit, reason } => {
                tracing::warn!(stack, commit, reason, "will try a commit of the followed branch again")
            }
            Look::Unchanged | Look::Waiting | Look::Held(_) => {}
        }
        pauses.backoff = Backoff::after(pauses.backoff.take(), &result, now());
        update(node, &stack, &source, &|old| status_after_look_at(&head, old, &result)).await
    };
    if let Err(error) = recorded.await {
        tracing::warn!(stack, error = sentence(&error), "cannot store the state of a followed branch");
    }
    pauses
}

async fn look_for_previews(
    deployer: &Deployer,
    stack: &str,
    source: &GitSource,
    is_pushed: bool,
) -> Result<(), NodeError> {
    let node = &deployer.node;
    if node.view()?.get::<PreviewRules>(stack).is_none() {
        return Ok(());
    }
    let branches = deployer.remote(&author(node, source)?, stack, &source.requested).await?.other_branches().await?;
    let intent = Intent::FollowBranches { stack: stack.to_owned(), branches, is_pushed };
    audit::by(format!("git {}", source.identity.name()), node.write(&Caller::OWNER, intent)).await.map(drop)
}

/// Returns the result, and the branch's newest commit. An error is not the fault of a commit.
///
/// With `is_asked` no pause counts, because whoever asks for a look may just have pushed the missing image or mended
/// the CI.
async fn look(
    deployer: &Deployer,
    host: &dyn Host,
    stack: &str,
    source: &GitSource,
    pauses: &mut Pauses,
    is_asked: bool,
) -> Result<(Look, String), NodeError> {
    let node = &deployer.node;
    let reader = author(node, source)?;
    let remote = deployer.remote(&reader, stack, &source.requested).await?;
    let mut head = remote.head().await?;
    let newest = head.commit.clone();
    if let Some(known) = settle(&node.view()?, stack, &newest) {
        return Ok((known, newest));
    }
    if source.waits_for_ci {
        let ci = CiLook { deployer, reader: &reader, stack, source, head: &head };
        match Box::pin(ci.choose(&mut pauses.ci, is_asked)).await? {
            Choice::Deploy(commit) => head = head.at(&commit),
            Choice::Wait(hold) => {
                let result = match Box::pin(ci.unchanged_files(&mut pauses.ci)).await? {
                    Some(files) => Look::Accepted { commit: newest.clone(), files: Some(files) },
                    None => Look::Held(hold),
                };
                return Ok((result, newest));
            }
        }
    }
    if !is_asked && pauses.backoff.as_ref().is_some_and(|backoff| backoff.holds_back(&head.commit, now())) {
        return Ok((Look::Waiting, newest));
    }
    Ok((Box::pin(try_commit(deployer, host, stack, source, &reader, remote, head)).await?, newest))
}

/// Fetches a commit with the rights of `reader`, who has set the watch up. Builds and deploys it with those of a push.
async fn try_commit(
    deployer: &Deployer,
    host: &dyn Host,
    stack: &str,
    source: &GitSource,
    reader: &Author,
    remote: Remote,
    head: Head,
) -> Result<Look, NodeError> {
    let node = &deployer.node;
    let refusal = |commit, error: &NodeError| Ok(refusal(&node.view()?, stack, source, commit, error));
    let _turn = deployer.turn(stack).await;
    let loaded = match deployer.load_commit(stack, &source.requested, None, remote, &head).await {
        Ok(loaded) => loaded,
        Err(error @ (GitError::Refused(_) | GitError::Incomplete(_))) => {
            return refusal(head.commit, &NodeError::from(error));
        }
        Err(unreadable) => return Err(unreadable.into()),
    };
    let (view, used) = (node.view()?, loaded.files);
    let files = (view.format() >= Format::FOURTH).then_some(used);
    let deployed = view.get::<GitSource>(stack).and_then(|stored| stored.status.files);
    if deployed.is_some_and(|deployed| used.changes_only_others(deployed)) {
        return Ok(Look::Accepted { commit: head.commit, files });
    }
    // The fetched commit is a later one than `head` if the branch has just moved.
    let trying = loaded.hash().to_owned();
    if view.format() >= Format::FOURTH {
        let building = if loaded.has_builds() { head.commit.clone() } else { String::new() };
        let begun = |old: &GitStatus| GitStatus {
            building: building.clone(),
            trying: trying.clone(),
            hold: None,
            // An earlier error was not this commit's, unless the commit is being tried again.
            error: if old.trying == trying { old.error.clone() } else { String::new() },
            ..old.clone()
        };
        update(node, stack, source, &begun).await?;
    }
    let role = role_of_push(&view, stack, &reader.caller.role);
    let pusher = Author { label: reader.label.clone(), caller: Caller { role, session: None } };
    let prepared = tokio::select! {
        prepared = deployer.prepare_commit(host, &pusher, stack, &source.requested, loaded, Purpose::Deploy) => prepared,
        () = Box::pin(newer_commit(deployer, stack, source, head.commit.clone(), used)) => return Ok(Look::Superseded),
    };
    let ready = match prepared {
        Ok(ready) => ready,
        Err(error) => return refusal(head.commit, &error),
    };
    // A build takes long, and the role or the stack may have changed meanwhile.
    let (view, after) = (node.view()?, author(node, source)?);
    if followed(&view, stack) != Some(source) || after.caller != reader.caller {
        return Ok(Look::Unchanged);
    }
    if let Some(known) = settle(&view, stack, &ready.commit) {
        return Ok(known);
    }
    let deployment = Deployment { is_followed: true, ..ready.deployment };
    match node.stack_deploy(&pusher.caller, deployment).await {
        Ok(_) => Ok(Look::Accepted { commit: ready.commit, files }),
        Err(error) => refusal(ready.commit, &error),
    }
}

/// Returns when the branch has a commit after `seen` that changes the stack's files, and does not wait for CI.
async fn newer_commit(deployer: &Deployer, stack: &str, source: &GitSource, mut seen: String, files: CommitFiles) {
    let node = &deployer.node;
    let is_asked = || node.view().is_ok_and(|view| view.get::<GitSource>(stack).is_some_and(|it| it.status.is_asked));
    let mut looked_at = tokio::time::Instant::now();
    loop {
        tokio::time::sleep(PAUSE_IN_BUILD.min(source.interval)).await;
        // The request of a webhook stays until the build ends, and would use up the forge's rate limit.
        let is_hurried = !source.waits_for_ci && is_asked();
        if looked_at.elapsed() < source.interval && !is_hurried {
            continue;
        }
        looked_at = tokio::time::Instant::now();
        // A repository that cannot be read now cancels no build.
        let Ok(author) = author(node, source) else { continue };
        let Ok(remote) = deployer.remote(&author, stack, &source.requested).await else { continue };
        let Some(head) = remote.head().await.ok().filter(|head| head.commit != seen) else { continue };
        let mut forge = CiReader::new(&author.caller.role, &source.requested, head.branch());
        if source.waits_for_ci && forge.verdict(&head.commit).await != Ok(Verdict::Passed) {
            continue;
        }
        match deployer.load_commit(stack, &source.requested, None, remote, &head).await {
            Ok(newer) if newer.files.changes_only_others(files) => seen = head.commit,
            Ok(_) | Err(GitError::Refused(_)) => return,
            // The look after the build tries this commit again.
            Err(GitError::Incomplete(_)) => seen = head.commit,
            Err(GitError::Unreadable(_) | GitError::Slow(_)) => {}
        }
    }
}

/// Blames the commit, unless the swarm or a registry was at fault, or its image has not been pushed yet.
fn refusal(view: &View, stack: &str, source: &GitSource, commit: String, error: &NodeError) -> Look {
    // The status says itself that the commit was not deployed.
    let reason = first_line(error).trim_start_matches("nothing was deployed, because ").to_owned();
    if matches!(error, NodeError::MissingImage(_))
        || matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Internal)
    {
        Look::Postponed { commit, reason }
    } else if matches!(error, NodeError::Forbidden(_)) {
        needs_admin(view, stack, &source.requested, commit, &reason)
    } else {
        Look::Refused { commit, reason }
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
