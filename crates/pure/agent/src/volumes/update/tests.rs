//! Tests of the state machine that updates the spare (standby) copies of volumes on a second host. The tests feed the
//! machine events by hand, one second apart.

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const DONE: Event = Event::Done(Ok(()));
const THAWED: Event = Event::Answered(Answer::Thawed { pause: SECOND });
const ABANDONED: Event = Event::Answered(Answer::Abandoned);

struct Host {
    updates: Updates,
    now: Now,
}

fn broken() -> Event {
    Event::Done(Err(Failure::Broken("reset".into())))
}

fn failed(text: &str) -> Event {
    Event::Done(Err(Failure::Final(text.into())))
}

fn refused(text: &str) -> Event {
    Event::Answered(Answer::Failed(Failure::Final(text.into())))
}

fn rest(seconds: u32, problem: &str) -> Step {
    Step::Rest { time: seconds * SECOND, problem: Some(problem.into()) }
}

impl Host {
    /// Returns a host at the step `Begin` of its first update.
    fn connected() -> Self {
        let now = Now { wall: Timestamp(0), since_boot: Duration::ZERO };
        let mut host = Self { updates: Updates::start(60 * SECOND, now).0, now };
        let steps = host.note([Event::Prepared { are_whole: false }, DONE, DONE]);
        assert_eq!(steps, [Step::AwaitTurn { is_first_copy: true }, Step::Connect, Step::Begin]);
        host
    }

    /// Returns a host at the step `Begin` of its second update.
    fn with_kept_links() -> Self {
        let mut host = Self::connected();
        host.freeze();
        host.note([DONE, THAWED, DONE]);
        assert_eq!(host.wake(), Step::Begin);
        host
    }

    fn note<const N: usize>(&mut self, events: [Event; N]) -> [Step; N] {
        events.map(|event| {
            self.now = Now { wall: self.now.wall.plus(SECOND), since_boot: self.now.since_boot + SECOND };
            self.updates.note(event, self.now)
        })
    }

    /// Ends a rest, and returns the step after the turn.
    fn wake(&mut self) -> Step {
        let [before @ .., step] = self.note([DONE, Event::Prepared { are_whole: true }, DONE]);
        assert_eq!(before, [Step::Prepare, Step::AwaitTurn { is_first_copy: false }]);
        step
    }

    /// Goes on to the last round. Returns the time at which the host asked for the freeze.
    fn freeze(&mut self) -> Timestamp {
        assert_eq!(self.note([DONE; 3]), [Step::Copy(Round::Live), Step::Copy(Round::Live), Step::Freeze]);
        let asked_at = self.now.wall;
        assert_eq!(self.note([Event::Answered(Answer::Frozen)]), [Step::Copy(Round::Last)]);
        asked_at
    }
}

#[test]
fn an_update_is_committed_after_its_last_round_and_the_thaw_with_the_time_before_the_freeze() {
    for events in [[DONE, THAWED], [THAWED, DONE]] {
        let mut host = Host::connected();
        let moment = host.freeze();
        assert_eq!(host.note(events), [Step::Wait, Step::Commit { moment, pause: SECOND }]);
        assert_eq!(host.note([DONE]), [Step::Rest { time: 50 * SECOND, problem: None }]);
    }
}

#[test]
fn any_other_end_of_a_freeze_is_undone_with_its_cause_and_the_writers_get_time_to_run() {
    let (given_up, reset) = (Answer::Abandoned.into_failure().into_text(), Failure::Broken("reset".into()).into_text());
    let cases = [
        (DONE, Step::Wait, refused("too long"), "too long"),
        (DONE, Step::Wait, ABANDONED, given_up.as_str()),
        (refused("too long"), Step::StopRound, broken(), "too long"),
        (failed("no room"), Step::GiveUp, ABANDONED, "no room"),
        (ABANDONED, Step::Wait, failed("unreadable"), "unreadable"),
        (THAWED, Step::Wait, broken(), reset.as_str()),
    ];
    for (first, between, second, problem) in cases {
        let mut host = Host::with_kept_links();
        host.freeze();
        assert_eq!(host.note([first, second, DONE]), [between, Step::Undo, rest(8, problem)]);
    }
}

#[test]
fn kept_connections_that_have_broken_are_replaced_once_without_a_report() {
    assert_eq!(Host::with_kept_links().note([broken(), DONE, broken()]), [Step::Connect, Step::Begin, Step::Undo]);
}

#[test]
fn nothing_is_undone_while_a_live_round_still_writes() {
    let steps = Host::connected().note([DONE, refused("silent"), broken(), DONE]);
    assert_eq!(steps, [Step::Copy(Round::Live), Step::StopRound, Step::Undo, rest(1, "silent")]);
}

#[test]
fn failures_in_a_row_slow_down_and_a_failed_undo_is_the_problem_that_is_reported() {
    let mut host = Host::with_kept_links();
    assert_eq!(host.note([failed("no room"), DONE]), [Step::Undo, rest(1, "no room")]);
    assert_eq!(host.wake(), Step::Connect);
    assert_eq!(host.note([failed("no room"), failed("damaged")]), [Step::Undo, rest(2, "damaged")]);
}
