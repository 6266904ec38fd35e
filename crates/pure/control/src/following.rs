//! For stacks that are deployed automatically from a git branch: decides when the leader polls the branch, and which
//! commits the leader tries to deploy (ADR 0034).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::deploys::stack::forge::CiHold;
use skep_model::deploys::stack::git::{CommitFiles, GitAddress, GitDeployRequest, GitSource, GitStatus};
use skep_model::deploys::stack::previews::Preview;
use skep_model::deploys::stack::{Origin, Revision, Stack};
use skep_store::View;

/// Least time between two looks at one branch, however often its webhook is called.
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// Longest time between two looks while a commit waits for CI. A webhook usually reports only the push.
const MAX_PAUSE_FOR_CI: Duration = Duration::from_secs(30);
const FIRST_BACKOFF: Duration = Duration::from_secs(5);
const LONGEST_BACKOFF: Duration = Duration::from_mins(15);
/// Limit of a stored reason, in characters.
const MAX_REASON: usize = 600;
/// Number of a branch's newest commits among which the stack's last commit is searched.
pub const MAX_HISTORY: usize = 100;
/// Number of a branch's newest commits whose CI is examined.
const MAX_CANDIDATES: usize = 10;

/// Returns the time of the next look at each followed branch. `looked` has the ends of this leader's last looks, so a
/// new leader looks at once. A stack that is being removed is left out. So is one whose variables are being changed,
/// because a commit would take that deploy over before its person has seen the result.
pub fn schedule<'a>(view: &'a View, looked: &BTreeMap<String, Timestamp>, now: Timestamp) -> Vec<(&'a str, Timestamp)> {
    let changes_variables =
        |stack: &str| view.coming_revision(stack).is_some_and(|it| matches!(it.origin, Origin::Variables { .. }));
    let is_ready = |stack: &str| followed(view, stack).is_some() && !changes_variables(stack);
    let times = view.all::<GitSource>().filter(|source| is_ready(source.name)).map(|source| {
        let pause = if source.status.is_asked {
            MIN_PAUSE
        } else if source.status.hold.is_some() {
            source.spec.interval.min(MAX_PAUSE_FOR_CI)
        } else {
            source.spec.interval
        };
        // A clock that was set back must not stop the looks.
        let last = looked.get(source.name).filter(|last| **last <= now);
        (source.name, last.map_or(now, |last| last.plus(pause)))
    });
    times.collect()
}

/// Returns the source of a stack that follows a branch, and is not being removed.
pub fn followed<'a>(view: &'a View, stack: &str) -> Option<&'a GitSource> {
    // A preview has no stack before its first deploy.
    let is_removed = view.get::<Stack>(stack).map(|stack| stack.spec.is_removed);
    if is_removed.or_else(|| Some(view.get::<Preview>(stack)?.spec.is_removed))? {
        return None;
    }
    view.get::<GitSource>(stack).map(|source| source.spec)
}

/// The result of a look at a branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Look {
    /// The branch is at the commit that was last tried.
    Unchanged,
    /// The commit made a revision, or changed nothing.
    Accepted { commit: String, files: Option<CommitFiles> },
    /// A newer commit has cancelled the build.
    Superseded,
    /// The commit is at fault, and is not tried again.
    Refused { commit: String, reason: String },
    /// The branch cannot be read, so the next look tries again.
    Failed { reason: String },
    /// The commit was read, and something else was missing, such as its image. It is tried again after a [`Backoff`].
    Postponed { commit: String, reason: String },
    /// The branch is at a postponed commit whose pause is not over.
    Waiting,
    /// The commit waits for its CI, so the next look asks the forge again.
    Held(CiHold),
}

/// The pause before a postponed commit is tried again. It grows, because a try may build images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backoff {
    commit: String,
    failed_at: Timestamp,
    pause: Duration,
}

impl Backoff {
    /// Returns the backoff after a look. `last` is the one before it.
    pub fn after(last: Option<Self>, look: &Look, now: Timestamp) -> Option<Self> {
        match look {
            Look::Postponed { commit, .. } => {
                let doubled = last.filter(|last| last.commit == *commit).map(|last| last.pause * 2);
                let pause = doubled.unwrap_or(FIRST_BACKOFF).min(LONGEST_BACKOFF);
                Some(Self { commit: commit.clone(), failed_at: now, pause })
            }
            Look::Waiting | Look::Failed { .. } => last,
            Look::Unchanged | Look::Accepted { .. } | Look::Superseded | Look::Refused { .. } | Look::Held(_) => None,
        }
    }

    /// Whether a look that finds the branch at `head` must leave it at that.
    pub fn holds_back(&self, head: &str, now: Timestamp) -> bool {
        self.commit == head && (self.failed_at..self.failed_at.plus(self.pause)).contains(&now)
    }
}

/// Returns the result of a look that finds the branch at `head`, or `None` if that commit must be tried.
///
/// Only a new commit causes a deploy. So a rollback, or a deploy by hand, holds until the next commit.
pub fn settle(view: &View, stack: &str, head: &str) -> Option<Look> {
    let tried = view.get::<GitSource>(stack)?.status;
    // A person may have deployed a refused commit.
    let is_tried =
        |revision: &Revision| matches!(&revision.origin, Origin::Git { commit, .. } if *commit == tried.commit);
    if !tried.refusal.is_empty() && view.last_good(stack).is_some_and(is_tried) {
        return Some(Look::Accepted { commit: tried.commit.clone(), files: None });
    }
    if tried.commit == head {
        return Some(Look::Unchanged);
    }
    let status = view.get::<Stack>(stack)?.status;
    let revisions = view.revisions(stack);
    let mut from_git = revisions.iter().rev().filter_map(|revision| match &revision.origin {
        Origin::Git { commit, .. } => Some((revision.number, commit)),
        _ => None,
    });
    let newest = from_git.clone().next()?.0;
    let (number, commit) = from_git.find(|(_, commit)| *commit == head)?;
    if number == newest {
        // A leader may have ended between this revision and the status.
        return Some(Look::Accepted { commit: commit.clone(), files: None });
    }
    status.ended.get(&number)?.outcome.failure()?;
    Some(Look::Refused { commit: commit.clone(), reason: format!("it has failed as revision {number}") })
}

/// Returns the commits that a stack may deploy once their CI has passed, the newest first. `history` has the branch's
/// commits in the same order.
///
/// They come after the last commit that the stack has had or tried. If the history lacks that commit, as after a forced
/// push, an earlier commit could be older than the running release, so only `head` is left.
pub fn candidates(view: &View, stack: &str, head: &str, history: &[String]) -> Vec<String> {
    let deployed = view.revisions(stack).into_iter().filter_map(Revision::commit).map(|commit| commit.hash);
    let tried = view.get::<GitSource>(stack).map(|source| source.status.commit.clone());
    let known = BTreeSet::from_iter(deployed.chain(tried));
    match history.iter().position(|commit| known.contains(commit)) {
        Some(newer @ 1..) => history[..newer.min(MAX_CANDIDATES)].to_vec(),
        Some(0) | None => vec![head.to_owned()],
    }
}

/// Returns the result for a commit that needs more rights than a push has.
pub fn needs_admin(view: &View, stack: &str, requested: &GitDeployRequest, commit: String, reason: &str) -> Look {
    if view.as_preview(stack).is_some() {
        return Look::Refused { commit, reason: reason.to_owned() };
    }
    // The deploy under way may be an admin's, whose services do not have their privileges yet.
    if view.coming_revision(stack).is_some() {
        return Look::Postponed { commit, reason: reason.to_owned() };
    }
    let advice = format!(". To release it, an admin runs `{}`", command_for(stack, requested, &commit));
    let room = MAX_REASON.saturating_sub(advice.chars().count()).max(MAX_REASON / 4);
    Look::Refused { commit, reason: format!("{:.room$}{advice}", reason.trim_end_matches('.')) }
}

/// Returns the command that deploys exactly this commit as the watch would, so that no later push slips in.
fn command_for(stack: &str, requested: &GitDeployRequest, commit: &str) -> String {
    let GitAddress { url, path, .. } = &requested.address;
    let folder = if path.is_empty() { String::new() } else { format!(":{path}") };
    let mut command = format!("skep deploy -p {stack} --git {}", shell_word(&format!("{url}#{commit}{folder}")));
    for (flag, content) in [("--git-credentials-file", &requested.credentials), ("--env-file", &requested.env_file)] {
        if !content.0.is_empty() {
            command += &format!(" {flag} FILE");
        }
    }
    for profile in &requested.profiles {
        command += &format!(" --profile {}", shell_word(profile));
    }
    if !requested.options.registry_logins.is_empty() {
        command += " --with-registry-auth";
    }
    command
}

/// An operator may have chosen the text, and an admin pastes it into a shell.
fn shell_word(text: &str) -> String {
    if text.chars().all(|letter| letter.is_ascii_alphanumeric() || "#+-./:@_".contains(letter)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Returns the status after a look that found the branch at `head`. If the look has settled another commit, the next
/// look follows at once, because no webhook will report `head` again.
pub fn status_after_look_at(head: &str, old: &GitStatus, look: &Look) -> GitStatus {
    let mut status = status_after(old, look);
    status.is_asked |= matches!(look, Look::Accepted { commit, .. } | Look::Refused { commit, .. } if commit != head);
    status
}

/// Returns the status after a look. It equals `old` unless there is news, so that polling writes nothing.
fn status_after(old: &GitStatus, look: &Look) -> GitStatus {
    let cut = |reason: &str| format!("{reason:.MAX_REASON$}");
    let without_digits = |text: &str| text.replace(|letter: char| letter.is_ascii_digit(), "");
    let is_tried_again = match look {
        Look::Waiting | Look::Failed { .. } => true,
        Look::Postponed { commit, .. } => *commit == old.trying,
        Look::Refused { .. } => old.is_asked,
        Look::Unchanged | Look::Accepted { .. } | Look::Superseded | Look::Held(_) => false,
    };
    let trying = if is_tried_again { old.trying.clone() } else { String::new() };
    let hold = if matches!(look, Look::Failed { .. }) { old.hold.clone() } else { None };
    let old = &GitStatus { building: String::new(), trying, hold, ..old.clone() };
    let read = GitStatus { error: String::new(), ..old.clone() };
    match look {
        Look::Unchanged => read,
        Look::Waiting => old.clone(),
        Look::Held(hold) => GitStatus { hold: Some(CiHold { reason: cut(&hold.reason), ..hold.clone() }), ..read },
        Look::Accepted { commit, files } => {
            GitStatus { commit: commit.clone(), refusal: String::new(), files: *files, ..read }
        }
        Look::Superseded => GitStatus { is_asked: true, ..read },
        // Whoever has asked for another look during this one may have mended the cause, as by setting a variable.
        Look::Refused { .. } if old.is_asked => read,
        Look::Refused { commit, reason } => {
            GitStatus { commit: commit.clone(), refusal: cut(reason), files: None, ..read }
        }
        // An error of git may name the time that it waited.
        Look::Failed { reason } | Look::Postponed { reason, .. }
            if without_digits(&cut(reason)) == without_digits(&old.error) =>
        {
            old.clone()
        }
        Look::Failed { reason } | Look::Postponed { reason, .. } => GitStatus { error: cut(reason), ..old.clone() },
    }
}

#[cfg(test)]
mod tests {
    use skep_model::deploys::stack::git::GitIdentity;
    use skep_model::deploys::stack::{Ended, Failure, Outcome, Revision, StackStatus};
    use skep_model::resource::Resource;
    use skep_store::{Batch, Change, Store};

    use super::*;

    /// Each revision is a commit, or `-` for a rollback. A commit in upper case has failed.
    fn store(revisions: &[&str], status: GitStatus) -> Store {
        let mut resources = Vec::new();
        let mut ended = BTreeMap::new();
        for (number, commit) in (1..).zip(revisions) {
            let origin = match *commit {
                "-" => Origin::Rollback { to: 1 },
                commit => Origin::Git { commit: commit.to_owned(), subject: String::new() },
            };
            let failure = Failure { service: String::new(), task: None, reason: String::new() };
            let outcome = match commit.starts_with(char::is_uppercase) {
                true => Outcome::TakenBack { failure, migrations: Vec::new() },
                false => Outcome::Deployed,
            };
            ended.insert(number, Ended { at: Timestamp::ZERO, outcome });
            let revision = Revision {
                is_tried: false,
                data_step: Default::default(),
                stack: "shop".into(),
                number,
                origin,
                author: String::new(),
                content: Default::default(),
                source: Default::default(),
                takes_back_writers: false,
            };
            resources.push(Resource::new(&Revision::key("shop", number), revision));
        }
        let stack = Stack { wanted: revisions.len() as u64, ..Stack::default() };
        resources.push(Resource::with_status("shop", stack, StackStatus { rollout: None, ended, has_data_of: None }));
        let source = GitSource {
            requested: GitDeployRequest::default(),
            interval: Duration::from_secs(60),
            identity: GitIdentity::Owner,
            webhook_secret: Default::default(),
            waits_for_ci: false,
        };
        resources.push(Resource::with_status("shop", source, status));
        let mut store = Store::new();
        let puts = resources.into_iter().map(|resource| store.read().put(resource));
        let changes = Vec::from_iter([Change::Migrate].into_iter().chain(puts));
        store.apply(1, 1, &Batch::new(Timestamp::ZERO, changes)).unwrap();
        store
    }

    #[test]
    fn a_postponed_commit_is_tried_again_after_growing_pauses_and_a_new_one_at_once() {
        let postponed = Look::Postponed { commit: "a".to_owned(), reason: String::new() };
        let (mut backoff, mut tries) = (None::<Backoff>, Vec::new());
        for now in (0..100).map(Timestamp::from_secs) {
            let waits = backoff.as_ref().is_some_and(|backoff| backoff.holds_back("a", now));
            tries.extend((!waits).then_some(now));
            backoff = Backoff::after(backoff, if waits { &Look::Waiting } else { &postponed }, now);
        }
        assert_eq!(tries, [0, 5, 15, 35, 75].map(Timestamp::from_secs));
        assert!(!backoff.unwrap().holds_back("b", Timestamp::from_secs(100)));
    }

    #[test]
    fn only_a_new_commit_is_tried_and_a_failed_one_never_again() {
        let look = |revisions: &[&str], tried: &str, head: &str| {
            let store = store(revisions, GitStatus { commit: tried.into(), ..GitStatus::default() });
            settle(store.read(), "shop", head)
        };
        assert_eq!(look(&["a"], "a", "b"), None);
        assert_eq!(look(&["a", "b", "-"], "b", "b"), Some(Look::Unchanged), "the rollback holds");
        assert_eq!(look(&["a", "b", "-"], "b", "c"), None);
        assert_eq!(
            look(&["a", "B"], "a", "B"),
            Some(Look::Accepted { commit: "B".into(), files: None }),
            "the status was lost"
        );
        assert!(matches!(look(&["a", "B", "c"], "c", "B"), Some(Look::Refused { .. })));
        assert_eq!(look(&["a", "B", "c"], "c", "a"), None, "the branch was reset to a good commit");
    }

    #[test]
    fn a_refusal_ends_when_a_person_has_deployed_that_commit() {
        let refused = GitStatus { commit: "b".into(), refusal: "x".into(), ..GitStatus::default() };
        let look = |revisions: &[&str]| settle(store(revisions, refused.clone()).read(), "shop", "b");
        assert_eq!(look(&["a"]), Some(Look::Unchanged));
        assert_eq!(look(&["a", "b"]), Some(Look::Accepted { commit: "b".into(), files: None }));
    }

    #[test]
    fn the_candidates_are_the_newest_commits_after_the_last_that_was_deployed_or_tried() {
        let of = |revisions: &[&str], tried: &str, history: &str| {
            let store = store(revisions, GitStatus { commit: tried.into(), ..GitStatus::default() });
            let history = Vec::from_iter(history.chars().map(String::from));
            candidates(store.read(), "shop", &history[0], &history).concat()
        };
        assert_eq!(of(&["a"], "a", "dcba"), "dcb");
        assert_eq!(of(&["a"], "b", "dcba"), "dc", "b was refused");
        assert_eq!(of(&["a", "c"], "a", "dcba"), "d", "a person has deployed c");
        assert_eq!(of(&["a", "b", "-"], "", "dcba"), "dc", "the rollback holds");
        assert_eq!(of(&["d"], "d", "cba"), "c", "the branch was reset");
        assert_eq!(of(&["b", "d"], "d", "ba"), "b");
        assert_eq!(of(&["a"], "a", "mlkjihgfedcba"), "mlkjihgfed");
    }

    #[test]
    fn after_an_earlier_commit_the_newest_commit_is_looked_at_again_at_once() {
        let accepted = Look::Accepted { commit: "b".into(), files: None };
        let asks = |head| status_after_look_at(head, &GitStatus::default(), &accepted).is_asked;
        assert_eq!(["b", "c"].map(asks), [false, true]);
    }

    #[test]
    fn a_commit_that_needs_more_rights_names_the_command_that_releases_it() {
        let problem = |address: &str, credentials: &str, reason: &str| {
            let mut requested = GitDeployRequest { address: GitAddress::parse(address).unwrap(), ..Default::default() };
            requested.credentials.0 = credentials.into();
            let look = needs_admin(store(&["a"], GitStatus::default()).read(), "shop", &requested, "b".into(), reason);
            status_after(&GitStatus::default(), &look).problem()
        };
        assert_eq!(
            problem("https://git.test/shop#main:deploy", "t0ken", "it has these routes"),
            "Commit b was not deployed: it has these routes. To release it, an admin runs `skep deploy -p shop --git \
             https://git.test/shop#b:deploy --git-credentials-file FILE`."
        );
        let long = problem("/srv/ada's shop", "", &"x".repeat(MAX_REASON));
        assert!(long.ends_with(r"--git '/srv/ada'\''s shop#b'`."), "{long}");
    }

    #[test]
    fn a_branch_is_looked_at_after_its_interval_or_soon_after_a_webhook() {
        let next = |is_asked: bool, looked: Option<i64>| {
            let store = store(&["a"], GitStatus { is_asked, ..GitStatus::default() });
            let looked = BTreeMap::from_iter(looked.map(|second| ("shop".to_owned(), Timestamp::from_secs(second))));
            schedule(store.read(), &looked, Timestamp::from_secs(100))[0].1
        };
        let times = [next(false, None), next(false, Some(90)), next(true, Some(100)), next(false, Some(999))];
        assert_eq!(times, [100, 150, 101, 100].map(Timestamp::from_secs));
    }

    #[test]
    fn a_held_commit_stays_untried_and_its_ci_is_asked_for_more_often_than_the_branch() {
        let hold =
            CiHold { commit: "b".into(), reason: "its CI has failed".into(), since: Timestamp::ZERO, is_stuck: true };
        let held = status_after(&GitStatus { commit: "a".into(), ..GitStatus::default() }, &Look::Held(hold));
        assert_eq!(held.problem(), "Commit b waits, because its CI has failed.");
        let store = store(&["a"], held.clone());
        assert_eq!(settle(store.read(), "shop", "b"), None);
        let looked = BTreeMap::from([("shop".to_owned(), Timestamp::from_secs(90))]);
        assert_eq!(schedule(store.read(), &looked, Timestamp::from_secs(100))[0].1, Timestamp::from_secs(120));
        assert_eq!(status_after(&held, &Look::Unchanged).problem(), "", "the branch was reset");
    }

    #[test]
    fn a_postponed_commit_is_still_being_tried_and_a_superseded_one_is_not() {
        let trying = GitStatus { trying: "b".into(), ..GitStatus::default() };
        let postponed = |commit: &str| Look::Postponed { commit: commit.into(), reason: "no image".into() };
        let looks = [postponed("b"), Look::Waiting, postponed("c"), Look::Superseded];
        assert_eq!(looks.map(|look| status_after(&trying, &look).trying), ["b", "b", "", ""]);
    }

    #[test]
    fn a_commit_is_tried_again_if_somebody_has_asked_for_a_look_during_its_refusal() {
        let asked = GitStatus { is_asked: true, ..GitStatus::default() };
        assert_eq!(status_after(&asked, &Look::Refused { commit: "a".into(), reason: "x".into() }), asked);
    }

    #[test]
    fn a_repeated_error_is_no_news_and_a_refusal_lasts_until_the_next_commit() {
        let failed = |reason: &str| Look::Failed { reason: reason.into() };
        let refused = status_after(&GitStatus::default(), &Look::Refused { commit: "a".into(), reason: "x".into() });
        let unread = status_after(&refused, &failed("no answer after 12 ms"));
        assert_eq!(status_after(&unread, &failed("no answer after 7 ms")), unread);
        assert_eq!(status_after(&unread, &Look::Unchanged), refused);
        assert_eq!(status_after(&refused, &Look::Accepted { commit: "b".into(), files: None }).problem(), "");
    }
}
