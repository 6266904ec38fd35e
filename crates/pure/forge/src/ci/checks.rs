//! Selects the results of a commit that count: those of its runs for a push to the followed branch, and those that
//! name no event.
//!
//! A run for a schedule, a pull request or another branch may do other work, so it neither releases a deploy nor holds
//! it. Where a forge lists whole workflow runs, they decide for their jobs: a run knows its event and its branch,
//! excuses a job that may fail, and is still running between two jobs.

use std::collections::BTreeMap;

use super::lists::{Entry, List, Progress};
use crate::api::Kind;
use crate::statuses::OWN_PREFIX;

const PUSH: &str = "push";
/// The source of a pipeline at GitLab that has only the results of outside services.
const EXTERNAL: &str = "external";
/// The source of a child pipeline at GitLab.
const CHILD: &str = "parent_pipeline";
/// The app of the check runs that GitHub Actions makes.
const ACTIONS: &str = "github-actions";
/// Gitea Actions names a status `WORKFLOW / JOB (EVENT)`. Other services have other words in brackets.
const EVENTS_OF_GITEA: [&str; 9] = [
    PUSH,
    "pull_request",
    "pull_request_target",
    "pull_request_review",
    "pull_request_review_comment",
    "release",
    "schedule",
    "workflow_dispatch",
    "workflow_run",
];
/// These services have the event next in the name of a status, as in `ci/woodpecker/cron/cleanup`.
const PREFIXES_OF_EVENTS: [&str; 2] = ["ci/woodpecker/", "continuous-integration/drone/"];
/// Their events. Woodpecker can be told to leave the event out, and any other word is then a workflow's name.
const EVENTS_AFTER_PREFIX: [&str; 9] =
    [PUSH, "pr", "pull_request_closed", "pull_request_metadata", "tag", "release", "deployment", "cron", "manual"];

pub(super) struct Check {
    pub(super) name: String,
    pub(super) progress: Progress,
}

impl Check {
    fn of(entry: &Entry) -> Self {
        Self { name: entry.name(), progress: entry.progress(entry.may_fail()) }
    }
}

/// The lists of one commit that have been read.
pub(super) struct Results<'a> {
    /// Empty for any branch.
    branch: &'a str,
    lists: BTreeMap<List, Vec<Entry>>,
}

impl<'a> Results<'a> {
    pub(super) fn new(branch: &'a str) -> Self {
        Self { branch, lists: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, list: List, entries: Vec<Entry>) {
        self.lists.entry(list).or_default().extend(entries);
    }

    fn entries(&self, list: List) -> &[Entry] {
        self.lists.get(&list).map_or(&[], Vec::as_slice)
    }

    /// Whether the commit can be judged although the forge or the token lacks this list.
    pub(super) fn can_do_without(&self, list: List) -> bool {
        match list {
            // GitLab refuses its pipelines if the project has switched its own CI off.
            List::CheckRuns | List::Pipelines | List::GiteaRuns => true,
            // Only if Actions is known to have no job, because a job does not name its event.
            List::GitHubRuns => self.lists.get(&List::CheckRuns).is_some_and(|jobs| !jobs.iter().any(is_of_actions)),
            List::GitHubStatuses | List::GitLabStatuses | List::Bridges(_) | List::GiteaStatuses => false,
        }
    }

    /// Returns the further lists to which the entries of this list lead.
    pub(super) fn lists_after(&self, list: List) -> Vec<List> {
        let entries = self.entries(list);
        match list {
            List::Pipelines => Vec::from_iter(self.pipeline_of_push().map(|pipeline| List::Bridges(pipeline.id))),
            List::Bridges(_) => {
                let required = entries.iter().filter(|bridge| !bridge.may_fail());
                required.filter_map(child_of).map(|child| List::Bridges(child.id)).collect()
            }
            List::GiteaStatuses if entries.iter().any(|status| event_at_gitea(&status.name()) == Some(PUSH)) => {
                vec![List::GiteaRuns]
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn checks(&self, kind: Kind) -> Vec<Check> {
        match kind {
            Kind::GitHub => self.at_github(),
            Kind::GitLab => self.at_gitlab(),
            Kind::Gitea => self.at_gitea(),
        }
    }

    fn at_github(&self) -> Vec<Check> {
        let of_apps = self.entries(List::CheckRuns).iter().filter(|job| !is_of_actions(job));
        let of_apps = newest(of_apps, |job| (job.app.as_ref().map(|app| app.id), job.name()));
        let runs = newest(self.runs_of_push(List::GitHubRuns), |run| run.workflow_id.to_string());
        self.statuses(List::GitHubStatuses).chain(of_apps).chain(runs).map(Check::of).collect()
    }

    /// A pipeline's own status includes skep's statuses, so its jobs count. A child pipeline has none of those.
    fn at_gitlab(&self) -> Vec<Check> {
        let of_push = self.pipeline_of_push();
        let is_of_other_run = |status: &Entry| {
            let pipeline = self.entries(List::Pipelines).iter().find(|it| Some(it.id) == status.pipeline_id);
            let is_external = |pipeline: &Entry| pipeline.event().is_none_or(|source| source == EXTERNAL);
            pipeline.is_some_and(|it| !is_external(it) && of_push.is_none_or(|own| own.id != it.id))
        };
        let jobs = self.statuses(List::GitLabStatuses).filter(|job| self.is_on_branch(job) && !is_of_other_run(job));
        let mut checks = Vec::from_iter(newest(jobs, |job| (job.pipeline_id, job.name())).map(Check::of));

        // A pipeline has no jobs if its file is invalid, or if it has only just been created.
        let has_jobs = |id| self.entries(List::GitLabStatuses).iter().any(|job| job.pipeline_id == Some(id));
        checks.extend(of_push.filter(|pipeline| !has_jobs(pipeline.id)).map(Check::of));

        // Without `strategy`, a trigger job succeeds as soon as it has started its child pipeline.
        let bridges = self.lists.iter().filter(|(list, _)| matches!(list, List::Bridges(_)));
        for bridge in bridges.flat_map(|(_, bridges)| bridges) {
            let progress = child_of(bridge).map(|child| child.progress(bridge.may_fail()));
            checks.extend(progress.map(|progress| Check { name: bridge.name(), progress }));
        }
        checks
    }

    /// Gitea lists only the newest result of each job and run, so all count, also those with equal names.
    fn at_gitea(&self) -> Vec<Check> {
        let has_runs = !self.entries(List::GiteaRuns).is_empty();
        let is_covered_by_run = |status: &Entry| has_runs && event_at_gitea(&status.name()).is_some();
        let statuses = self.statuses(List::GiteaStatuses).filter(|status| !is_covered_by_run(status));
        statuses.chain(self.runs_of_push(List::GiteaRuns)).map(Check::of).collect()
    }

    /// Leaves out skep's own statuses, and those whose names have another event than a push.
    fn statuses(&self, list: List) -> impl Iterator<Item = &Entry> {
        self.entries(list).iter().filter(move |status| {
            let name = status.name();
            let after_prefix = PREFIXES_OF_EVENTS.iter().find_map(|prefix| name.strip_prefix(prefix));
            let event = match after_prefix {
                Some(rest) => rest.split('/').next().filter(|word| EVENTS_AFTER_PREFIX.contains(word)),
                None if list == List::GiteaStatuses => event_at_gitea(&name),
                None => None,
            };
            !name.starts_with(OWN_PREFIX) && event.is_none_or(|event| event == PUSH)
        })
    }

    fn runs_of_push(&self, list: List) -> impl Iterator<Item = &Entry> {
        self.entries(list).iter().filter(|run| run.event() == Some(PUSH) && self.is_on_branch(run))
    }

    /// A commit that is pushed to the branch again gets another pipeline, which replaces the earlier pipeline.
    fn pipeline_of_push(&self) -> Option<&Entry> {
        self.runs_of_push(List::Pipelines).max_by_key(|pipeline| pipeline.id)
    }

    fn is_on_branch(&self, entry: &Entry) -> bool {
        // Gitea names no branch for the push of a tag.
        let named = entry.head_branch.as_deref().unwrap_or_default();
        self.branch.is_empty() || named.is_empty() || named == self.branch
    }
}

/// Returns the last entry of each series. A skipped entry replaces none.
fn newest<'a, Series: Ord>(
    entries: impl Iterator<Item = &'a Entry>,
    series_of: impl Fn(&Entry) -> Series,
) -> impl Iterator<Item = &'a Entry> {
    let mut entries = Vec::from_iter(entries.filter(|entry| entry.progress(entry.may_fail()) != Progress::Ignored));
    entries.sort_by_key(|entry| entry.id);
    BTreeMap::from_iter(entries.into_iter().map(|entry| (series_of(entry), entry))).into_values()
}

fn is_of_actions(job: &Entry) -> bool {
    job.app.as_ref().is_some_and(|app| app.slug.as_deref() == Some(ACTIONS))
}

/// A pipeline in another project is no child. It counts only through its trigger job.
fn child_of(bridge: &Entry) -> Option<&Entry> {
    bridge.downstream_pipeline.as_deref().filter(|started| started.event() == Some(CHILD))
}

fn event_at_gitea(name: &str) -> Option<&'static str> {
    let (_, last_word) = name.strip_suffix(')')?.rsplit_once(" (")?;
    EVENTS_OF_GITEA.into_iter().find(|event| *event == last_word)
}
