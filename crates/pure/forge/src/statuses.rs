//! The commit statuses of a followed stack: which are due, and the requests that send them.
//!
//! The statuses follow from the stored state, and the state records those that were sent. So a new leader sends only
//! what is missing. A repository may be public, so a description is a fixed sentence without any reason or output.
//!
//! A commit that waits for CI has no status. GitLab adds a status to the commit's pipeline, which could then not end.

#[cfg(test)]
mod tests;

use serde_json::{Value, json};
use skep_model::deploys::stack::Outcome;
use skep_model::deploys::stack::forge::{CommitState, SentStatus};
use skep_model::deploys::stack::git::GitStatus;

use crate::api::{Forge, Kind};
use crate::http::{Answer, Failure, Request};

/// The name of each status that skep sends begins with this. The stack's name follows.
pub(crate) const OWN_PREFIX: &str = "skep/";
/// GitLab refuses a status with a longer link.
const MAX_LINK_BYTES: usize = 255;

/// A revision of the stack.
pub struct Deploy<'a> {
    pub revision: u64,
    /// `None` unless the revision was made from a commit.
    pub commit: Option<&'a str>,
    /// `None` while it is being deployed.
    pub outcome: Option<&'a Outcome>,
}

/// A status that the forge does not have yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Due {
    pub commit: String,
    pub state: CommitState,
    pub description: String,
    /// See [`SentStatus::pipeline`].
    pipeline: Option<u64>,
}

/// The pages to which a status can lead.
#[derive(Clone, Debug, Default)]
pub struct Links {
    /// The stack's page in the dashboard.
    pub dashboard: Option<String>,
    pub site: Option<String>,
    pub is_preview: bool,
}

/// Returns the statuses to send, those of earlier commits first. `deploys` begins with the oldest revision.
pub fn due(status: &GitStatus, deploys: &[Deploy<'_>]) -> Vec<Due> {
    let earlier = status.sent.iter().filter(|sent| sent.state.is_open() && !is_current(status, &sent.commit));
    let mut commits = Vec::from_iter(earlier.map(|sent| &sent.commit).chain([&status.commit, &status.trying]));
    commits.retain(|commit| !commit.is_empty());
    commits.dedup();
    let due_for = |commit: &String| {
        let sent = status.sent.iter().find(|sent| sent.commit == *commit);
        let (state, description) = wanted(status, deploys, commit, sent.map(|sent| sent.state))?;
        let pipeline = sent.and_then(|sent| sent.pipeline);
        sent.is_none_or(|sent| sent.state != state).then(|| Due {
            commit: commit.clone(),
            state,
            description,
            pipeline,
        })
    };
    commits.into_iter().filter_map(due_for).collect()
}

fn is_current(status: &GitStatus, commit: &str) -> bool {
    commit == status.commit || commit == status.trying
}

/// Returns `None` if the commit keeps the status that it has.
fn wanted(
    status: &GitStatus,
    deploys: &[Deploy<'_>],
    commit: &str,
    sent: Option<CommitState>,
) -> Option<(CommitState, String)> {
    if commit == status.trying && !status.error.is_empty() {
        return Some((CommitState::Postponed, "Not deployed yet: it met an error, and is tried again".to_owned()));
    }
    if commit == status.trying {
        return Some((CommitState::Pending, "Deploying".to_owned()));
    }
    if commit == status.commit && !status.refusal.is_empty() {
        return Some((CommitState::Failure, "Not deployed: it was refused, or its build failed".to_owned()));
    }
    if let Some(own) = deploys.iter().rfind(|deploy| deploy.commit == Some(commit)) {
        return Some(of_deploy(own));
    }
    if commit != status.commit {
        return Some((CommitState::Cancelled, "Replaced by a newer commit".to_owned()));
    }
    // The commit has changed nothing, so it fares as the newest revision does. Later revisions do not concern it.
    if sent.is_some_and(|state| !state.is_open()) {
        return None;
    }
    let (state, description) = of_deploy(deploys.last()?);
    Some((state, format!("No change. {description}")))
}

fn of_deploy(Deploy { revision, outcome, .. }: &Deploy<'_>) -> (CommitState, String) {
    match outcome {
        None => (CommitState::Pending, "Deploying".to_owned()),
        Some(Outcome::Deployed) => (CommitState::Success, format!("Revision {revision} is deployed")),
        Some(Outcome::TakenBack { .. }) => {
            (CommitState::Failure, format!("Revision {revision} failed, and the stack is as before"))
        }
        Some(Outcome::NotRestored { .. }) => (CommitState::Failure, format!("Revision {revision} failed")),
        Some(Outcome::Superseded | Outcome::Interrupted) => {
            (CommitState::Cancelled, format!("Revision {revision} was given up for a later change"))
        }
    }
}

/// Returns the stack's status after an attempt to send `due`.
pub fn after_sending(old: &GitStatus, due: &Due, result: &Result<SentStatus, Failure>) -> GitStatus {
    let mut status = old.clone();
    // The forge may no longer have an earlier commit, so skep gives its status up.
    let is_given_up = result.as_ref().is_err_and(|failure| !failure.is_temporary) && !is_current(old, &due.commit);
    if result.is_ok() || is_given_up {
        status.sent.retain(|sent| sent.commit != due.commit);
    }
    status.sent.extend(result.as_ref().ok().cloned());
    status.sent.retain(|sent| sent.state.is_open() || is_current(old, &sent.commit));
    if !is_given_up {
        status.send_error = result.as_ref().err().map(|failure| failure.reason.clone()).unwrap_or_default();
    }
    status
}

impl Due {
    pub fn request(&self, forge: &Forge, stack: &str, links: &Links) -> Request {
        let state = match (self.state, forge.kind) {
            (CommitState::Pending | CommitState::Postponed, Kind::GitLab) => "running",
            (CommitState::Pending | CommitState::Postponed, _) => "pending",
            (CommitState::Success, _) => "success",
            (CommitState::Failure, Kind::GitLab) => "failed",
            (CommitState::Failure, _) => "failure",
            (CommitState::Cancelled, Kind::GitHub) => "error",
            (CommitState::Cancelled, Kind::GitLab) => "canceled",
            (CommitState::Cancelled, Kind::Gitea) => "warning",
        };
        let mut body =
            json!({"state": state, "context": format!("{OWN_PREFIX}{stack}"), "description": self.description});
        let pages = match self.state {
            CommitState::Success if links.is_preview => [&links.site, &links.dashboard],
            CommitState::Success | CommitState::Pending => [&links.dashboard, &links.site],
            // The site shows another commit.
            CommitState::Postponed | CommitState::Failure | CommitState::Cancelled => [&links.dashboard, &None],
        };
        if let Some(link) = pages.into_iter().flatten().find(|link| link.len() <= MAX_LINK_BYTES) {
            body["target_url"] = link.as_str().into();
        }
        if let Some(pipeline) = self.pipeline {
            body["pipeline_id"] = pipeline.into();
        }
        Request { body: Some(body), ..forge.request(&format!("statuses/{}", self.commit), "") }
    }

    /// Judges the answer to [`Self::request`].
    pub fn sent(&self, forge: &Forge, answer: &Answer) -> Result<SentStatus, Failure> {
        // GitLab refuses the state that a status has already, as when the first answer was lost.
        let is_repeated = forge.kind == Kind::GitLab && answer.status == 400 && answer.has_text("Cannot transition");
        let body = if is_repeated { Value::Null } else { answer.json("write commit statuses")? };
        let pipeline = body["pipeline_id"].as_u64().or(self.pipeline);
        Ok(SentStatus { commit: self.commit.clone(), state: self.state, pipeline })
    }
}
