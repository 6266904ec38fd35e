//! Tests of the state machine by which a host receives a volume that moves from another node. No data is copied: the
//! tests feed the machine events by hand.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

struct Target {
    fetch: Fetch,
    now: Duration,
}

fn copied(millis: u64) -> Event {
    Event::Copied(Summary { took: Duration::from_millis(millis), total_bytes: 9 })
}

fn broken() -> Event {
    Event::Failed(Failure::Broken("reset".into()))
}

impl Target {
    fn without_images() -> Self {
        Self { fetch: Fetch::new(Duration::ZERO), now: Duration::ZERO }
    }

    fn new() -> Self {
        let mut target = Self::without_images();
        target.fetch.note(Event::ImagesPulled, target.now);
        target
    }

    fn step(&mut self) -> Step {
        self.fetch.next_step(false, self.now)
    }

    /// Begins the next live round, and notes `event` in it. Returns the rest before that round.
    fn live_round(&mut self, event: Event) -> Duration {
        let before = self.now;
        if let Step::RestUntil(until) = self.step() {
            self.now = until;
        }
        assert_eq!(self.step(), Step::AwaitTurn);
        self.fetch.note(Event::GotTurn, self.now);
        assert_eq!(self.step(), Step::Copy(Round::Live));
        self.fetch.note(event, self.now);
        self.now - before
    }

    fn last_round(&mut self, event: Event) {
        assert_eq!(self.fetch.next_step(true, self.now), Step::Copy(Round::Last));
        self.fetch.note(event, self.now);
    }

    fn has_caught_up(&self) -> bool {
        matches!(self.fetch.state(), ArrivalState::CaughtUp { .. })
    }
}

#[test]
fn a_copy_catches_up_when_its_rounds_stop_shrinking_and_is_kept_fresh_until_the_last() {
    let mut target = Target::new();
    for millis in [9_000, 2_000, 2_000] {
        assert!(!target.has_caught_up());
        assert_eq!(target.live_round(copied(millis)), Duration::ZERO);
    }
    assert_eq!(target.live_round(copied(1_000)), 8 * SECOND);
    assert_eq!(target.fetch.state(), ArrivalState::CaughtUp { total_bytes: 9, expected_pause: SECOND });
    target.last_round(copied(5));
    assert_eq!(target.step(), Step::Install);
}

#[test]
fn a_live_round_that_ends_after_the_order_for_the_last_is_not_installed() {
    let mut target = Target::new();
    target.live_round(Event::Progressed { done_bytes: 3, total_bytes: 9 });
    let copying = ArrivalState::Copying { round: 1, done_bytes: 3, total_bytes: 9, expected_pause: None };
    assert_eq!(target.fetch.state(), copying);
    assert_eq!(target.fetch.next_step(true, target.now), Step::Copy(Round::Live));
    target.fetch.note(copied(5), target.now);
    target.last_round(copied(5));
}

#[test]
fn tasks_are_not_stopped_before_the_images_are_there_or_overdue() {
    let mut targets = [Target::without_images(), Target::without_images()];
    for target in &mut targets {
        target.live_round(copied(5));
        assert!(!target.has_caught_up());
    }
    targets[0].fetch.note(Event::ImagesPulled, SECOND);
    targets[1].fetch.next_step(false, IMAGES_AWAITED);
    assert!(targets.iter().all(Target::has_caught_up));
}

#[test]
fn a_copy_whose_connection_breaks_has_not_caught_up_and_is_retried_four_times_in_a_row() {
    let mut target = Target::new();
    target.live_round(broken());
    target.live_round(copied(5));
    assert!(target.has_caught_up());
    target.live_round(broken());
    assert!(!target.has_caught_up());
    assert_eq!([(); 4].map(|()| target.live_round(broken())), RETRY_PAUSES);
    assert!(matches!(target.step(), Step::GiveUp(reason) if reason.contains("reset; check that its daemon runs")));
}

#[test]
fn stopped_tasks_wait_for_only_one_more_attempt() {
    let mut target = Target::new();
    target.last_round(broken());
    target.last_round(broken());
    assert!(matches!(target.fetch.next_step(true, target.now), Step::GiveUp(_)));
}

#[test]
fn a_refusal_ends_the_move_with_its_reason() {
    let mut target = Target::new();
    target.live_round(Event::Failed(Failure::Final("no room".into())));
    assert_eq!(target.fetch.state(), ArrivalState::Failed("no room".into()));
}
