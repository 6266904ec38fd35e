//! The leader's loop that sends commit statuses to the forges of followed stacks.
//!
//! It is separate from the loop that deploys, so a forge that is down or slow holds up no deploy.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_access::git::role_of;
use skep_control::following::followed;
use skep_forge::http::Failure;
use skep_forge::statuses::{Deploy, Due, Links, after_sending};
use skep_model::Timestamp;
use skep_model::deploys::stack::git::GitSource;
use skep_model::deploys::stack::{Origin, Stack};
use skep_model::error::sentence;
use skep_node::{LeaderLoop, LoopHandle, LoopSpec, Node, NodeError};
use skep_os::clock::now;
use skep_store::{Format, View};
use tokio::task::JoinSet;

use crate::boxed;
use crate::forge::Connection;
use crate::git_status::update;
use crate::http::login_of;

const FIRST_PAUSE: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_mins(5);
/// Pause after a refusal. The token may yet get the right to write statuses.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_hours(1);

const LOOP: LoopSpec = LoopSpec {
    is_concerned: |event| event.is_about::<GitSource>() || event.is_about::<Stack>(),
    ..LoopSpec::outward("commit-statuses")
};

/// Never returns.
#[boxed]
pub async fn send_commit_statuses(node: Node) {
    let loops = node.loops().clone();
    let make = move || -> Box<dyn LeaderLoop> {
        Box::new(Sender { node: node.clone(), tasks: JoinSet::new(), attempts: BTreeMap::new() })
    };
    loops.drive(LOOP, Box::new(make)).await;
}

struct Sender {
    node: Node,
    /// Each ends with its stack, and whether the forge has taken all statuses.
    tasks: JoinSet<(String, Result<(), Failure>)>,
    /// The attempts that are under way or have failed, by stack.
    attempts: BTreeMap<String, Attempt>,
}

struct Attempt {
    source: GitSource,
    due: Vec<Due>,
    /// The pause that follows a temporary failure.
    pause: Duration,
    /// The pause after its failure; `None` while it is under way.
    rest: Option<std::ops::Range<Timestamp>>,
}

#[boxed]
impl LeaderLoop for Sender {
    async fn step(&mut self, view: View, handle: &LoopHandle) -> Result<Option<Timestamp>, NodeError> {
        // An older manager could not store what was sent.
        if view.format() < Format::FOURTH {
            return Ok(None);
        }
        self.attempts.retain(|stack, attempt| attempt.rest.is_none() || followed(&view, stack).is_some());
        let mut times = Vec::new();
        for stored in view.all::<GitSource>() {
            let (stack, source, due) = (stored.name, stored.spec, due(&view, stored.name));
            if due.is_empty() {
                continue;
            }
            let pause = match self.attempts.get(stack) {
                Some(Attempt { rest: None, .. }) => continue,
                // Another status or another token is tried at once.
                Some(last) if last.source != *source || last.due != due => FIRST_PAUSE,
                Some(Attempt { rest: Some(rest), .. }) if rest.contains(&now()) => {
                    times.push(rest.end);
                    continue;
                }
                Some(last) => LONGEST_PAUSE.min(last.pause * 2),
                None => FIRST_PAUSE,
            };
            self.attempts.insert(stack.to_owned(), Attempt { source: source.clone(), due, pause, rest: None });
            let (node, stack, source, handle) = (self.node.clone(), stack.to_owned(), source.clone(), handle.clone());
            self.tasks.spawn(async move {
                let name = stack.clone();
                let sent = handle.isolate(|| format!("stack {name}"), Box::pin(send(node, stack, source))).await;
                (name, sent.unwrap_or_else(|| Err(Failure::lasting("it panicked"))))
            });
        }
        Ok(times.into_iter().min())
    }

    async fn work_ended(&mut self) {
        let Some(ended) = self.tasks.join_next().await else { return std::future::pending().await };
        let Ok((stack, result)) = ended else { return };
        let Err(failure) = result else { return drop(self.attempts.remove(&stack)) };
        tracing::info!(stack, reason = failure.reason, "cannot send a commit status to the forge");
        if let Some(attempt) = self.attempts.get_mut(&stack) {
            let (present, pause) = (now(), if failure.is_temporary { attempt.pause } else { PAUSE_AFTER_REFUSAL });
            attempt.rest = Some(present..present.plus(pause));
        }
    }
}

/// Returns nothing for a stack that has no token, or whose following has ended.
fn due(view: &View, stack: &str) -> Vec<Due> {
    let Some(source) = view.get::<GitSource>(stack) else { return Vec::new() };
    let is_followed = followed(view, stack).is_some() && role_of(view, &source.spec.identity, now()).is_ok();
    if !is_followed || login_of(&source.spec.requested).is_none() {
        return Vec::new();
    }
    let ended = view.get::<Stack>(stack).map(|stored| &stored.status.ended);
    let deploys = view.revisions(stack).into_iter().map(|revision| Deploy {
        revision: revision.number,
        commit: match &revision.origin {
            Origin::Git { commit, .. } => Some(commit),
            _ => None,
        },
        outcome: ended.and_then(|ended| ended.get(&revision.number)).map(|ended| &ended.outcome),
    });
    skep_forge::statuses::due(source.status, &Vec::from_iter(deploys))
}

async fn send(node: Node, stack: String, source: GitSource) -> Result<(), Failure> {
    let unavailable = |error: NodeError| Failure::temporary(sentence(&error));
    let role = role_of(&node.view().map_err(unavailable)?, &source.identity, now()).map_err(Failure::lasting)?;
    let connection = Connection::open(&role, &source.requested).await;
    let view = node.view().map_err(unavailable)?;
    if followed(&view, &stack) != Some(&source) {
        return Ok(());
    }
    let (links, mut result) = (links(&view, &stack), Ok(()));
    for due in due(&view, &stack) {
        let sent = match &connection {
            Ok(Connection { http, forge }) => {
                http.ask(due.request(forge, &stack, &links)).await.and_then(|answer| due.sent(forge, &answer))
            }
            Err(failure) => Err(failure.clone()),
        };
        update(&node, &stack, &source, &|old| after_sending(old, &due, &sent)).await.map_err(unavailable)?;
        result = result.and(sent.map(drop));
    }
    result
}

/// A repository may be public, so a dashboard without a domain gets no link: it would show a manager's address.
fn links(view: &View, stack: &str) -> Links {
    let dashboard = match skep_control::routing::dashboard(view) {
        Ok((port, domain)) if !domain.is_empty() => {
            let port = if port == 443 { String::new() } else { format!(":{port}") };
            Some(format!("https://{domain}{port}/#/stacks/{stack}/history"))
        }
        _ => None,
    };
    let sites = skep_monitor::urls::sites(view);
    let urls = view.services_of(stack).filter_map(|service| sites.get(&service.spec.name)).flatten();
    Links { dashboard, site: urls.min_by_key(|url| url.len()).cloned(), is_preview: view.as_preview(stack).is_some() }
}
