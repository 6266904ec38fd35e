//! The lists in which forges publish the checks of a commit, and the meaning of the states in them.
//!
//! An unknown state counts as running, so that it never releases a deploy.

use serde::Deserialize;
use serde_json::Value;

use crate::api::Forge;
use crate::http::{Answer, Failure, Request};

const PAGE_SIZE: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum List {
    /// The newest result of each outside CI service.
    GitHubStatuses,
    /// The jobs of GitHub Actions and of GitHub's other apps. A fine-grained token may not read them.
    CheckRuns,
    /// The workflow runs of GitHub Actions.
    GitHubRuns,
    /// The jobs of the commit's pipelines, also those of later stages, and the results of outside services. Retried
    /// jobs and child pipelines are left out.
    GitLabStatuses,
    /// The commit's pipelines at GitLab, without child pipelines.
    Pipelines,
    /// The trigger jobs of the pipeline with this id, each with the pipeline that it has started.
    Bridges(u64),
    /// The newest result of each job of Gitea Actions, and of each outside service.
    GiteaStatuses,
    /// The workflow runs of Gitea Actions. Older releases of Gitea and Forgejo lack this list.
    GiteaRuns,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Running,
    Passed,
    Failed,
    /// It neither holds a deploy nor releases it.
    Ignored,
}

/// An entry of any list. Each list has some of the fields.
#[derive(Deserialize)]
pub(super) struct Entry {
    /// A later run has a higher id.
    pub(super) id: u64,
    name: Option<String>,
    context: Option<String>,
    /// `FILE@REF` of a workflow at Gitea.
    path: Option<String>,
    state: Option<String>,
    status: Option<String>,
    conclusion: Option<String>,
    allow_failure: Option<bool>,
    /// A number at GitHub, and the workflow's file at Forgejo.
    #[serde(default)]
    pub(super) workflow_id: Value,
    pub(super) app: Option<App>,
    #[serde(alias = "source")]
    event: Option<String>,
    /// At Forgejo, a scheduled run says so only here. Its `event` is the push that has registered the schedule.
    trigger_event: Option<String>,
    #[serde(alias = "ref", alias = "prettyref")]
    pub(super) head_branch: Option<String>,
    pub(super) pipeline_id: Option<u64>,
    pub(super) downstream_pipeline: Option<Box<Entry>>,
}

#[derive(Deserialize)]
pub(super) struct App {
    pub(super) id: u64,
    pub(super) slug: Option<String>,
}

#[derive(Deserialize)]
struct Page {
    /// Gitea sends null for an empty list.
    #[serde(alias = "check_runs", alias = "workflow_runs", deserialize_with = "Option::deserialize")]
    statuses: Option<Vec<Entry>>,
}

impl List {
    pub(super) fn request(self, forge: &Forge, commit: &str, page: u32) -> Request {
        let (path, filter) = match self {
            Self::GitHubStatuses | Self::GiteaStatuses => (format!("commits/{commit}/status"), String::new()),
            Self::CheckRuns => (format!("commits/{commit}/check-runs"), String::new()),
            // A schedule adds its runs to the newest commit for as long as nobody pushes.
            Self::GitHubRuns => ("actions/runs".to_owned(), format!("head_sha={commit}&event=push&")),
            Self::GiteaRuns => ("actions/runs".to_owned(), format!("head_sha={commit}&")),
            Self::GitLabStatuses => (format!("repository/commits/{commit}/statuses"), String::new()),
            Self::Pipelines => ("pipelines".to_owned(), format!("sha={commit}&")),
            Self::Bridges(pipeline) => (format!("pipelines/{pipeline}/bridges"), String::new()),
        };
        let size = if self.is_of_gitea() { "limit" } else { "per_page" };
        forge.request(&path, &format!("{filter}{size}={PAGE_SIZE}&page={page}"))
    }

    fn is_of_gitea(self) -> bool {
        matches!(self, Self::GiteaStatuses | Self::GiteaRuns)
    }

    /// Whether a page with this many entries is the last. Gitea's settings limit the size of a page.
    pub(super) fn ends_with_page_of(self, entries: usize) -> bool {
        if self.is_of_gitea() { entries == 0 } else { entries < PAGE_SIZE }
    }

    pub(super) fn parse(self, answer: &Answer, action: &str) -> Result<Vec<Entry>, Failure> {
        match self {
            Self::GitLabStatuses | Self::Pipelines | Self::Bridges(_) => answer.json(action),
            _ => Ok(answer.json::<Page>(action)?.statuses.unwrap_or_default()),
        }
    }
}

impl Entry {
    /// Only a pipeline can lack a name.
    pub(super) fn name(&self) -> String {
        let file = self.path.as_deref().and_then(|path| path.split('@').next()).or(self.workflow_id.as_str());
        let name = self.context.as_deref().or(self.name.as_deref()).or(file);
        name.map_or_else(|| format!("pipeline {}", self.id), str::to_owned)
    }

    pub(super) fn event(&self) -> Option<&str> {
        self.trigger_event.as_deref().filter(|event| !event.is_empty()).or(self.event.as_deref())
    }

    pub(super) fn may_fail(&self) -> bool {
        self.allow_failure == Some(true)
    }

    /// `may_fail` is GitLab's `allow_failure`.
    pub(super) fn progress(&self, may_fail: bool) -> Progress {
        // A run has no conclusion until it has ended.
        let mut states = [&self.conclusion, &self.state, &self.status].into_iter().flatten();
        match states.find(|state| !state.is_empty()).map_or("", String::as_str) {
            "success" => Progress::Passed,
            "skipped" | "neutral" => Progress::Ignored,
            "failed" | "canceled" | "manual" if may_fail => Progress::Ignored,
            // Jenkins sends a warning to Gitea when tests have failed.
            "warning" | "failure" | "error" | "failed" | "canceled" | "cancelled" | "timed_out" | "action_required"
            | "stale" | "startup_failure" => Progress::Failed,
            _ => Progress::Running,
        }
    }
}
