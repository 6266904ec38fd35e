//! Reads the results of a commit's CI from a forge, and decides which commit of a branch is deployed.
//!
//! The forges' own summaries include skep's statuses and the runs for other events, so skep judges the single checks.
//!
//! | file | question |
//! |---|---|
//! | `lists` | Where does a forge publish its results, and in which shape? |
//! | `checks` | Which results count for a push to the followed branch? |
//! | `search` | Which commits is the forge asked about, and which is deployed? |

mod checks;
mod lists;
mod search;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};

use self::checks::Results;
use self::lists::{List, Progress};
pub use self::search::{Choice, Polling, Search};
use crate::api::{Forge, Kind};
use crate::http::{Answer, Failure, Request};

/// Limit of the requests for one commit.
const MAX_REQUESTS: u32 = 40;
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
    /// The lists that have not been read to their end. The first list is being read.
    unread: VecDeque<List>,
    page: u32,
    requests: u32,
    results: Results<'a>,
}

impl<'a> Reading<'a> {
    /// `branch` is the name of the followed branch or tag. If it is empty, a push to any branch counts.
    pub fn new(forge: &'a Forge, branch: &'a str, commit: &'a str) -> Self {
        let unread = match forge.kind {
            Kind::GitHub => [List::GitHubStatuses, List::CheckRuns, List::GitHubRuns].into(),
            Kind::GitLab => [List::GitLabStatuses, List::Pipelines].into(),
            Kind::Gitea => [List::GiteaStatuses].into(),
        };
        Self { forge, commit, unread, page: 1, requests: 0, results: Results::new(branch) }
    }

    /// Returns `None` when all checks have been read.
    pub fn request(&self) -> Option<Request> {
        Some(self.unread.front()?.request(self.forge, self.commit, self.page))
    }

    pub fn add(&mut self, answer: &Answer) -> Result<(), Failure> {
        let Some(&list) = self.unread.front() else { return Ok(()) };
        let is_hidden = self.page == 1 && answer.is_refusal() && self.results.can_do_without(list);
        let mut is_last_page = true;
        if !is_hidden {
            let entries = list.parse(answer, ACTION)?;
            is_last_page = list.ends_with_page_of(entries.len());
            self.results.add(list, entries);
        }
        if is_last_page {
            self.unread.pop_front();
            self.unread.extend(self.results.lists_after(list));
            self.page = 1;
        } else {
            self.page += 1;
        }
        self.requests += 1;
        if self.requests >= MAX_REQUESTS && !self.unread.is_empty() {
            return Err(Failure::lasting(format!("the commit's checks need more than {MAX_REQUESTS} requests")));
        }
        Ok(())
    }

    pub fn verdict(self) -> Verdict {
        let checks = self.results.checks(self.forge.kind);
        let names = |progress| {
            let fitting = checks.iter().filter(|check| check.progress == progress);
            Vec::from_iter(BTreeSet::from_iter(fitting.map(|check| check.name.clone())))
        };
        match [Progress::Failed, Progress::Running, Progress::Passed].map(names) {
            [failed, ..] if !failed.is_empty() => Verdict::Failed(failed),
            [_, running, _] if !running.is_empty() => Verdict::Running(running),
            [.., passed] if !passed.is_empty() => Verdict::Passed,
            _ => Verdict::Absent,
        }
    }
}
