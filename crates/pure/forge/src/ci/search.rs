//! Finds the newest commit of a branch whose CI has passed, or says why the branch waits.
//!
//! Forges limit the rate of requests. So the leader remembers their answers, and asks less and less often about a
//! commit whose CI is not under way.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::deploys::stack::forge::CiHold;
use skep_model::text::plain;
use skep_model::time::in_words;

use super::Verdict;
use crate::http::Failure;

/// A commit without any result of CI is stuck after this time.
const MAX_WAIT_FOR_START: Duration = Duration::from_mins(10);
/// A commit whose CI has not ended is stuck after this time.
const MAX_WAIT_FOR_END: Duration = Duration::from_hours(2);
/// A commit is stuck when the forge has been busy or away for this time.
const MAX_WAIT_FOR_FORGE: Duration = Duration::from_mins(5);
/// The pause between two questions about a commit is the age of its verdict, divided by this number.
const AGE_PER_PAUSE: u32 = 4;
/// Longest such pause. It keeps one commit below GitHub's rate limit for clients without a token.
const MAX_PAUSE: Duration = Duration::from_mins(5);
/// Number of checks that a reason names.
const NAMED_CHECKS: usize = 3;

/// The leader's memory of the forge's answers for one stack, by commit.
#[derive(Default)]
pub struct Polling {
    answers: BTreeMap<String, Known>,
}

struct Known {
    verdict: Result<Verdict, Failure>,
    /// The time of the first answer of this kind in a row.
    since: Timestamp,
    asked_at: Timestamp,
}

/// Searches a branch for its newest green commit. The caller asks the forge about each [`Self::question`], and passes
/// the result to [`Self::answer`].
pub struct Search<'a> {
    polling: &'a mut Polling,
    head: &'a str,
    /// The commits that have not been passed over yet, the newest first.
    rest: &'a [String],
    /// True until the forge has answered about the first commit of `rest`, if its pause does not count or is over.
    must_ask: bool,
    /// The newest commit that has any result. It explains the wait better than a later commit without CI.
    with_result: Option<&'a str>,
    now: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Choice {
    /// The CI of this commit has passed.
    Deploy(String),
    Wait(CiHold),
}

impl Polling {
    /// `candidates` begins with the branch's newest commit. With `is_urgent`, no pause counts for that commit.
    pub fn search<'a>(&'a mut self, candidates: &'a [String], is_urgent: bool, now: Timestamp) -> Search<'a> {
        self.answers.retain(|commit, _| candidates.contains(commit));
        let head = candidates.first().map_or("", String::as_str);
        let must_ask = is_urgent || self.is_due(head, now);
        Search { polling: self, head, rest: candidates, must_ask, with_result: None, now }
    }

    fn is_due(&self, commit: &str, now: Timestamp) -> bool {
        let Some(Known { verdict, since, asked_at }) = self.answers.get(commit) else { return true };
        let age = match verdict {
            // A deploy never relies on an earlier answer.
            Ok(Verdict::Passed) => return true,
            Ok(Verdict::Running(_)) => asked_at.since(*since).saturating_sub(MAX_WAIT_FOR_END),
            Ok(Verdict::Failed(_) | Verdict::Absent) | Err(_) => asked_at.since(*since),
        };
        let pause = (age / AGE_PER_PAUSE).min(MAX_PAUSE);
        !(*asked_at..asked_at.plus(pause)).contains(&now)
    }
}

impl<'a> Search<'a> {
    /// Returns the next commit to ask the forge about, or `None` when the search has ended.
    pub fn question(&mut self) -> Option<&'a str> {
        while let Some((commit, older)) = self.rest.split_first() {
            if self.must_ask {
                return Some(commit);
            }
            let verdict = &self.polling.answers.get(commit)?.verdict;
            if *verdict != Ok(Verdict::Absent) {
                self.with_result.get_or_insert(commit);
            }
            // A forge that gives no answer about one commit is not asked about the others.
            if matches!(verdict, Ok(Verdict::Passed) | Err(_)) {
                break;
            }
            self.rest = older;
            self.must_ask = older.first().is_some_and(|next| self.polling.is_due(next, self.now));
        }
        None
    }

    pub fn answer(&mut self, verdict: Result<Verdict, Failure>) {
        let Some(commit) = self.rest.first() else { return };
        let kind = |verdict: &Result<Verdict, Failure>| verdict.as_ref().ok().map(discriminant);
        let same = self.polling.answers.get(commit).filter(|known| kind(&known.verdict) == kind(&verdict));
        let since = same.map_or(self.now, |known| known.since);
        self.polling.answers.insert(commit.clone(), Known { verdict, since, asked_at: self.now });
        self.must_ask = false;
    }

    /// `old` is the stack's present hold.
    pub fn end(self, old: Option<&CiHold>) -> Choice {
        let (answers, now) = (&self.polling.answers, self.now);
        let has_passed = |commit: &&String| answers.get(*commit).is_some_and(|it| it.verdict == Ok(Verdict::Passed));
        let last_asked = self.rest.first().filter(has_passed).map(String::as_str);
        let commit = last_asked.or(self.with_result).unwrap_or(self.head);
        let unasked = Known { verdict: Ok(Verdict::Absent), since: now, asked_at: now };
        choose(old, commit, answers.get(commit).unwrap_or(&unasked), now)
    }
}

fn choose(old: Option<&CiHold>, commit: &str, known: &Known, now: Timestamp) -> Choice {
    let old = old.filter(|old| old.commit == commit);
    let since = old.map_or(now, |old| old.since);
    let (reason, is_stuck) = match &known.verdict {
        Ok(Verdict::Passed) => return Choice::Deploy(commit.to_owned()),
        Ok(Verdict::Failed(names)) => (format!("its CI has failed: {}", listed(names)), true),
        Ok(Verdict::Running(names)) if now.since(since) >= MAX_WAIT_FOR_END => {
            (format!("its CI has not ended within {}: {}", in_words(MAX_WAIT_FOR_END), listed(names)), true)
        }
        // Without names, so that the end of one check of many is no news.
        Ok(Verdict::Running(_)) => ("its CI is still running".to_owned(), false),
        Ok(Verdict::Absent) if now.since(since) >= MAX_WAIT_FOR_START => {
            let advice = "Push a commit that starts CI, or deploy this commit by hand with `skep deploy --git`";
            let wait = in_words(MAX_WAIT_FOR_START);
            (format!("no CI has reported a result for its push within {wait}. {advice}"), true)
        }
        Ok(Verdict::Absent) => ("no CI has reported a result yet".to_owned(), false),
        Err(failure) => match old {
            // A busy forge neither ends an alert nor raises a second one.
            Some(old) if failure.is_temporary && old.is_stuck => return Choice::Wait(old.clone()),
            _ => {
                let is_stuck = !failure.is_temporary || now.since(known.since) >= MAX_WAIT_FOR_FORGE;
                (format!("the result of its CI cannot be read: {}", failure.reason), is_stuck)
            }
        },
    };
    Choice::Wait(CiHold { commit: commit.to_owned(), reason, since, is_stuck })
}

fn listed(names: &[String]) -> String {
    let first = Vec::from_iter(names.iter().take(NAMED_CHECKS).map(|name| format!("{:.60}", plain(name)))).join(", ");
    match names.len().saturating_sub(NAMED_CHECKS) {
        0 => first,
        others => format!("{first} and {others} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ci::tests::{failed, running};

    type Answer = Result<Verdict, Failure>;
    const GREEN: Answer = Ok(Verdict::Passed);
    const NO_CI: Answer = Ok(Verdict::Absent);

    fn minute(count: i64) -> Timestamp {
        Timestamp::from_secs(count * 60)
    }

    fn busy() -> Answer {
        Err(Failure::temporary("no answer"))
    }

    /// A stack that follows a branch.
    #[derive(Default)]
    struct Stack {
        polling: Polling,
        hold: Option<CiHold>,
        /// The commits that the forge was asked about.
        questions: Vec<String>,
    }

    impl Stack {
        /// `branch` begins with the newest commit. Returns the commit to deploy, or the hold as a sentence.
        fn look(&mut self, branch: &[(&str, Answer)], now: Timestamp) -> String {
            let candidates = Vec::from_iter(branch.iter().map(|(commit, _)| (*commit).to_owned()));
            let mut search = self.polling.search(&candidates, false, now);
            while let Some(commit) = search.question() {
                self.questions.push(commit.to_owned());
                search.answer(branch.iter().find(|(name, _)| *name == commit).unwrap().1.clone());
            }
            match search.end(self.hold.take().as_ref()) {
                Choice::Deploy(commit) => commit,
                Choice::Wait(hold) => self.hold.insert(hold).sentence(),
            }
        }

        fn is_stuck(&self) -> Option<bool> {
            self.hold.as_ref().map(|hold| hold.is_stuck)
        }
    }

    #[test]
    fn the_newest_green_commit_is_deployed_whatever_follows_it() {
        for newest in [NO_CI, running("test"), failed("test")] {
            let mut stack = Stack::default();
            assert_eq!(stack.look(&[("d", newest), ("c", NO_CI), ("b", GREEN), ("a", GREEN)], minute(0)), "b");
            assert_eq!(stack.questions, ["d", "c", "b"]);
        }
    }

    #[test]
    fn a_commit_without_ci_hides_neither_a_running_commit_nor_a_red_one() {
        let mut stack = Stack::default();
        for at in [0, 30] {
            let text = stack.look(&[("release", NO_CI), ("cart", running("test"))], minute(at));
            assert_eq!(
                (&*text, stack.is_stuck()),
                ("Commit cart waits, because its CI is still running.", Some(false))
            );
        }
        let text = stack.look(&[("release", NO_CI), ("cart", failed("test"))], minute(31));
        assert_eq!(text, "Commit cart waits, because its CI has failed: test.");
        assert_eq!(stack.look(&[("release", NO_CI), ("cart", GREEN)], minute(32)), "cart");
    }

    #[test]
    fn a_search_ends_at_the_first_commit_whose_result_cannot_be_read() {
        let mut stack = Stack::default();
        let text = stack.look(&[("c", NO_CI), ("b", busy()), ("a", GREEN)], minute(0));
        assert_eq!(text, "Commit b waits, because the result of its CI cannot be read: no answer.");
        assert_eq!(stack.questions, ["c", "b"]);
    }

    #[test]
    fn a_wait_is_stuck_after_a_failure_or_when_it_has_become_too_long() {
        let is_stuck = |commit, verdict, at| {
            let mut stack = Stack::default();
            stack.look(&[("c1", NO_CI)], minute(0));
            stack.look(&[(commit, verdict)], minute(at));
            stack.is_stuck()
        };
        assert_eq!([9, 10].map(|at| is_stuck("c1", NO_CI, at)), [Some(false), Some(true)]);
        assert_eq!(is_stuck("c2", NO_CI, 10), Some(false));
        assert_eq!([119, 120].map(|at| is_stuck("c1", running("test"), at)), [Some(false), Some(true)]);
        assert_eq!(is_stuck("c1", Err(Failure::lasting("no right")), 0), Some(true));
        assert_eq!(is_stuck("c1", GREEN, 500), None);

        let (mut stack, names) = (Stack::default(), ["a\x1b[2J", "b", "c", "d"].map(str::to_owned).to_vec());
        let red = [("c1", Ok(Verdict::Failed(names)))];
        assert_eq!(stack.look(&red, minute(0)), "Commit c1 waits, because its CI has failed: a, b, c and 1 more.");
        let first = stack.hold.clone();
        stack.look(&red, minute(9));
        assert_eq!(stack.hold, first, "polling writes nothing");
    }

    #[test]
    fn a_busy_forge_makes_a_wait_stuck_only_after_five_minutes_in_a_row() {
        let mut stack = Stack::default();
        for (at, verdict, is_stuck) in [
            (0, busy(), false),
            (1, running("test"), false),
            (20, busy(), false),
            (24, busy(), false),
            (25, busy(), true),
            (27, running("test"), false),
            (28, failed("test"), true),
            (29, busy(), true),
        ] {
            stack.look(&[("c1", verdict)], minute(at));
            assert_eq!(stack.is_stuck(), Some(is_stuck), "minute {at}");
        }
        assert_eq!(stack.hold.unwrap().reason, "its CI has failed: test");
    }

    #[test]
    fn the_forge_is_asked_less_and_less_often_about_a_commit_whose_ci_is_not_under_way() {
        let questions_in_second_hour = |verdict: Answer| {
            let (mut stack, branch) = (Stack::default(), [("c2", NO_CI), ("c1", verdict)]);
            for now in (0..7200).step_by(30).map(Timestamp::from_secs) {
                if now == minute(60) {
                    stack.questions.clear();
                }
                stack.look(&branch, now);
            }
            ["c2", "c1"].map(|commit| stack.questions.iter().filter(|asked| *asked == commit).count())
        };
        let verdicts = [running("test"), failed("test"), busy()];
        assert_eq!(verdicts.map(questions_in_second_hour), [[12, 120], [12, 12], [12, 12]]);
    }
}
