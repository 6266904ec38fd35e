//! Reads the results of a commit's CI from a forge, and decides whether they hold the commit's deploy.
//!
//! The forges' own summaries include skep's statuses, so skep judges the single checks.

mod lists;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::deploys::stack::forge::CiHold;
use skep_model::text::plain;
use skep_model::time::in_words;

use self::lists::{Check, List, Progress};
use crate::api::{Forge, Kind};
use crate::http::{Answer, Failure, Request};
use crate::statuses::OWN_PREFIX;

/// A commit without any result of CI is stuck after this time.
const MAX_WAIT_FOR_START: Duration = Duration::from_mins(10);
/// A commit whose CI has not ended is stuck after this time.
const MAX_WAIT_FOR_END: Duration = Duration::from_hours(2);
/// A commit is stuck when the forge has been busy or away for this time.
const MAX_WAIT_FOR_FORGE: Duration = Duration::from_mins(5);
/// The pause between two questions about a commit in trouble is the age of the trouble, divided by this number.
const AGE_PER_PAUSE: u32 = 4;
/// Longest such pause. It keeps a commit below GitHub's rate limit for clients without a token.
const MAX_PAUSE: Duration = Duration::from_mins(5);
/// Limit of the pages of one list.
const MAX_PAGES: u32 = 20;
/// Number of checks that a reason names.
const NAMED_CHECKS: usize = 3;
const ACTION: &str = "read the results of CI";

/// The result of all checks of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Passed,
    /// It has the names of the checks that have not ended.
    Running(Vec<String>),
    /// It has the names of the checks that have failed.
    Failed(Vec<String>),
    /// No check has reported, or all were skipped.
    Absent,
}

/// The reading of a commit's checks. The caller sends each [`Self::request`], and passes its answer to [`Self::add`].
pub struct Reading<'a> {
    forge: &'a Forge,
    commit: &'a str,
    /// The lists that have not been read to their end. The first one is being read.
    lists: &'static [List],
    page: u32,
    /// The lists that the token may not read.
    hidden: Vec<List>,
    checks: Vec<(List, Check)>,
}

impl<'a> Reading<'a> {
    pub fn new(forge: &'a Forge, commit: &'a str) -> Self {
        let lists: &[List] = match forge.kind {
            Kind::GitHub => &[List::GitHubStatuses, List::CheckRuns, List::WorkflowRuns],
            Kind::GitLab => &[List::GitLabStatuses],
            Kind::Gitea => &[List::GiteaStatuses],
        };
        Self { forge, commit, lists, page: 1, hidden: Vec::new(), checks: Vec::new() }
    }

    /// Returns `None` when all checks have been read.
    pub fn request(&self) -> Option<Request> {
        Some(self.lists.first()?.request(self.forge, self.commit, self.page))
    }

    pub fn add(&mut self, answer: &Answer) -> Result<(), Failure> {
        let Some((&list, later)) = self.lists.split_first() else { return Ok(()) };
        // GitHub Actions shows in two lists, and many tokens may read only one of them.
        let is_optional = matches!(list, List::CheckRuns | List::WorkflowRuns) && self.hidden.is_empty();
        let is_refused = answer.status == 404 || (answer.status == 403 && answer.has_text("not accessible"));
        let checks = if is_optional && is_refused && self.page == 1 {
            self.hidden.push(list);
            Vec::new()
        } else {
            list.parse(answer, ACTION)?
        };
        if list.ends_with_page_of(checks.len()) {
            (self.lists, self.page) = (later, 1);
        } else if self.page < MAX_PAGES {
            self.page += 1;
        } else {
            return Err(Failure::lasting(format!("the commit has more than {MAX_PAGES} pages of checks")));
        }
        self.checks.extend(checks.into_iter().map(|check| (list, check)));
        Ok(())
    }

    pub fn verdict(mut self) -> Verdict {
        self.checks.retain(|(_, check)| !check.name.starts_with(OWN_PREFIX) && check.progress != Progress::Ignored);
        self.checks.sort_by_key(|(_, check)| check.id);
        // A later run replaces an earlier run. But two workflows can have jobs of one name, so a job replaces its
        // namesake only if the workflow runs show the failure of either job.
        let has_workflow_runs = !self.hidden.contains(&List::WorkflowRuns);
        let newest = BTreeMap::from_iter(self.checks.iter().map(|(list, check)| {
            let own_id = (*list == List::CheckRuns && !has_workflow_runs).then_some(check.id);
            ((*list, &check.series, own_id), check)
        }));
        let names = |progress| {
            let checks = newest.values().filter(|check| check.progress == progress);
            Vec::from_iter(BTreeSet::from_iter(checks.map(|check| check.name.clone())))
        };
        match [Progress::Failed, Progress::Running, Progress::Passed].map(names) {
            [failed, ..] if !failed.is_empty() => Verdict::Failed(failed),
            [_, running, _] if !running.is_empty() => Verdict::Running(running),
            [.., passed] if !passed.is_empty() => Verdict::Passed,
            _ => Verdict::Absent,
        }
    }
}

/// The leader's memory of its questions about one stack's CI. Forges limit the rate of requests, so the leader asks
/// less and less often about a commit in trouble: one that is stuck, or whose result cannot be read.
#[derive(Default)]
pub struct Polling {
    trouble: Option<Trouble>,
}

struct Trouble {
    commit: String,
    since: Timestamp,
    asked_at: Timestamp,
}

impl Polling {
    fn trouble_of(&self, commit: &str) -> Option<&Trouble> {
        self.trouble.as_ref().filter(|trouble| trouble.commit == commit)
    }

    /// Whether it is too early to ask about the commit again.
    pub fn is_paused(&self, commit: &str, now: Timestamp) -> bool {
        self.trouble_of(commit).is_some_and(|trouble| {
            let pause = (trouble.asked_at.since(trouble.since) / AGE_PER_PAUSE).min(MAX_PAUSE);
            (trouble.asked_at..trouble.asked_at.plus(pause)).contains(&now)
        })
    }

    /// Records the forge's answer. Returns what holds the commit's deploy, or `None` if its CI has passed. `old` is
    /// the stack's present hold.
    pub fn hold(
        &mut self,
        old: Option<&CiHold>,
        commit: &str,
        verdict: &Result<Verdict, Failure>,
        now: Timestamp,
    ) -> Option<CiHold> {
        let since = self.trouble_of(commit).map_or(now, |trouble| trouble.since);
        let hold = next_hold(old, commit, verdict, now.since(since), now);
        let is_in_trouble = verdict.is_err() || hold.as_ref().is_some_and(|hold| hold.is_stuck);
        self.trouble = is_in_trouble.then(|| Trouble { commit: commit.to_owned(), since, asked_at: now });
        hold
    }
}

fn next_hold(
    old: Option<&CiHold>,
    commit: &str,
    verdict: &Result<Verdict, Failure>,
    age_of_trouble: Duration,
    now: Timestamp,
) -> Option<CiHold> {
    let old = old.filter(|old| old.commit == commit);
    let since = old.map_or(now, |old| old.since);
    let (reason, is_stuck) = match verdict {
        Ok(Verdict::Passed) => return None,
        Ok(Verdict::Failed(names)) => (format!("its CI has failed: {}", listed(names)), true),
        Ok(Verdict::Running(names)) if now.since(since) >= MAX_WAIT_FOR_END => {
            (format!("its CI has not ended within {}: {}", in_words(MAX_WAIT_FOR_END), listed(names)), true)
        }
        // Without names, so that the end of one check of many is no news.
        Ok(Verdict::Running(_)) => ("its CI is still running".to_owned(), false),
        Ok(Verdict::Absent) if now.since(since) >= MAX_WAIT_FOR_START => {
            let advice = "Run its CI, or deploy it by hand with `skep deploy --git`";
            (format!("no CI has reported a result within {}. {advice}", in_words(MAX_WAIT_FOR_START)), true)
        }
        Ok(Verdict::Absent) => ("no CI has reported a result yet".to_owned(), false),
        // A busy forge neither ends an alert nor raises a second one.
        Err(failure) if failure.is_temporary && old.is_some_and(|old| old.is_stuck) => return old.cloned(),
        Err(failure) => {
            let is_stuck = !failure.is_temporary || age_of_trouble >= MAX_WAIT_FOR_FORGE;
            (format!("the result of its CI cannot be read: {}", failure.reason), is_stuck)
        }
    };
    Some(CiHold { commit: commit.to_owned(), reason, since, is_stuck })
}

fn listed(names: &[String]) -> String {
    let first = Vec::from_iter(names.iter().take(NAMED_CHECKS).map(|name| format!("{:.60}", plain(name)))).join(", ");
    match names.len().saturating_sub(NAMED_CHECKS) {
        0 => first,
        others => format!("{first} and {others} more"),
    }
}
