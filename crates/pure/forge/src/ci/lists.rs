//! The lists in which forges publish the checks of a commit, and the meaning of the states in them.
//!
//! An unknown state counts as running, so that it never releases a deploy.

use serde::Deserialize;

use crate::api::Forge;
use crate::http::{Answer, Failure, Request};

const PAGE_SIZE: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum List {
    /// The results of outside CI services.
    GitHubStatuses,
    /// The jobs of GitHub Actions and of GitHub's apps. A fine-grained token may not read them.
    CheckRuns,
    /// The workflows of GitHub Actions. A workflow is still running while its next job has no check run yet.
    WorkflowRuns,
    /// The jobs of all pipelines of the commit, also those of later stages, and the results of outside services.
    GitLabStatuses,
    GiteaStatuses,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Running,
    Passed,
    Failed,
    /// It neither holds a deploy nor releases it.
    Ignored,
}

pub(super) struct Check {
    /// A later run has a higher id.
    pub(super) id: u64,
    pub(super) name: String,
    /// It is the same for all runs of one check that have the same event and branch.
    pub(super) series: String,
    pub(super) progress: Progress,
}

/// An entry of any list. Each list has some of the fields.
#[derive(Deserialize)]
struct Entry {
    id: u64,
    name: Option<String>,
    context: Option<String>,
    state: Option<String>,
    status: Option<String>,
    conclusion: Option<String>,
    allow_failure: Option<bool>,
    workflow_id: Option<u64>,
    app: Option<App>,
    event: Option<String>,
    #[serde(alias = "ref")]
    head_branch: Option<String>,
}

#[derive(Deserialize)]
struct App {
    id: u64,
}

#[derive(Deserialize)]
struct Page {
    /// Gitea sends null for an empty list.
    #[serde(alias = "check_runs", alias = "workflow_runs", deserialize_with = "Option::deserialize")]
    statuses: Option<Vec<Entry>>,
}

impl List {
    pub(super) fn request(self, forge: &Forge, commit: &str, page: u32) -> Request {
        let query = format!("per_page={PAGE_SIZE}&page={page}");
        match self {
            Self::GitHubStatuses => forge.request(&format!("commits/{commit}/status"), &query),
            Self::CheckRuns => forge.request(&format!("commits/{commit}/check-runs"), &query),
            Self::WorkflowRuns => forge.request("actions/runs", &format!("head_sha={commit}&{query}")),
            Self::GitLabStatuses => forge.request(&format!("repository/commits/{commit}/statuses"), &query),
            Self::GiteaStatuses => {
                forge.request(&format!("commits/{commit}/status"), &format!("limit={PAGE_SIZE}&page={page}"))
            }
        }
    }

    /// Whether a page with this many entries is the last. Gitea's settings limit the size of a page.
    pub(super) fn ends_with_page_of(self, entries: usize) -> bool {
        if self == Self::GiteaStatuses { entries == 0 } else { entries < PAGE_SIZE }
    }

    pub(super) fn parse(self, answer: &Answer, action: &str) -> Result<Vec<Check>, Failure> {
        let entries = match self {
            Self::GitLabStatuses => answer.json(action)?,
            _ => answer.json::<Page>(action)?.statuses.unwrap_or_default(),
        };
        Ok(entries.into_iter().map(|entry| self.check(entry)).collect())
    }

    fn check(self, entry: Entry) -> Check {
        let progress = self.progress(&entry);
        let name = entry.context.or(entry.name).unwrap_or_default();
        let identity = match (entry.workflow_id, entry.app) {
            (Some(workflow), _) => workflow.to_string(),
            (None, Some(app)) => format!("{} {name}", app.id),
            (None, None) => name.clone(),
        };
        // A run for another event or branch may do other work, so it does not replace a failed run.
        let series =
            format!("{} {} {identity}", entry.event.unwrap_or_default(), entry.head_branch.unwrap_or_default());
        Check { id: entry.id, name, series, progress }
    }

    fn progress(self, entry: &Entry) -> Progress {
        let state = match self {
            Self::GitHubStatuses => &entry.state,
            // It is null until the run has ended.
            Self::CheckRuns | Self::WorkflowRuns => &entry.conclusion,
            Self::GitLabStatuses | Self::GiteaStatuses => &entry.status,
        };
        match state.as_deref().unwrap_or_default() {
            "success" => Progress::Passed,
            "skipped" | "neutral" => Progress::Ignored,
            "failed" | "canceled" | "manual" if entry.allow_failure == Some(true) => Progress::Ignored,
            // Jenkins sends a warning to Gitea when tests have failed.
            "warning" | "failure" | "error" | "failed" | "canceled" | "cancelled" | "timed_out" | "action_required"
            | "stale" | "startup_failure" => Progress::Failed,
            _ => Progress::Running,
        }
    }
}
