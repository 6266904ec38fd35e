//! Tests of when alert messages are sent, retried and resolved, also across a change of leader.

use skep_store::{Batch, Store};

use super::*;

struct Manager {
    store: Store,
    notifier: Notifier,
    leads: bool,
}

impl Manager {
    fn new() -> Self {
        let mut settings = Settings::default();
        settings.set("alerts.ntfy", Some("http://ntfy.test/topic".into())).unwrap();
        settings.set("alerts.delay", Some("1s".into())).unwrap();
        let mut manager = Self { store: Store::new(), notifier: Notifier::default(), leads: true };
        manager.write(vec![Change::Migrate, manager.store.read().put(Resource::new(ONLY, settings))]);
        manager
    }

    fn write(&mut self, changes: Vec<Change>) {
        self.store.apply(self.store.read().index() + 1, 1, &Batch::new(Timestamp::ZERO, changes)).unwrap();
    }

    /// Takes one step each second. Returns the messages as `SECOND+STARTED` and `SECOND-RESOLVED`.
    fn run(&mut self, seconds: std::ops::Range<i64>, problems: &[&str], arrives: bool) -> Vec<String> {
        let present: Problems = problems.iter().map(|key| ((*key).to_owned(), String::new())).collect();
        let mut messages = Vec::new();
        for second in seconds {
            let now = Timestamp::from_secs(second);
            for notice in self.notifier.step(self.store.read(), &present, self.leads, now) {
                messages.extend(notice.started.keys().map(|key| format!("{second}+{key}")));
                messages.extend(notice.resolved.keys().map(|key| format!("{second}-{key}")));
                self.notifier.sent(&notice, arrives, now);
            }
        }
        messages
    }
}

#[test]
fn an_alert_is_sent_once_and_resolved_by_the_next_leader() {
    let mut manager = Manager::new();
    assert_eq!(manager.run(0..20, &["a"], true), ["1+a"], "also while the outcome is not stored");
    assert_eq!(manager.notifier.rest(manager.store.read(), Timestamp::ZERO), RETRY_PAUSE);
    manager.write(Vec::from_iter(manager.notifier.to_store(manager.store.read())));
    assert_eq!(manager.notifier.rest(manager.store.read(), Timestamp::ZERO), MAX_REST);
    manager.notifier = Notifier::default();
    assert!(manager.run(20..30, &["a"], true).is_empty());
    assert_eq!(manager.run(30..40, &[], true), ["31-a"]);
}

#[test]
fn a_message_that_arrives_while_an_earlier_one_is_being_stored_is_not_repeated() {
    let mut manager = Manager::new();
    assert_eq!(manager.run(0..20, &["a"], true), ["1+a"]);
    let now = Timestamp::from_secs(40);
    let both: Problems = ["a", "b"].map(|key| (key.to_owned(), String::new())).into();
    manager.run(20..21, &["a", "b"], true);
    let under_way = manager.notifier.step(manager.store.read(), &both, true, now);
    assert_eq!(under_way.len(), 1);
    manager.write(Vec::from_iter(manager.notifier.to_store(manager.store.read())));
    manager.notifier.stored();
    manager.notifier.sent(&under_way[0], true, now);
    assert!(manager.run(41..60, &["a", "b"], true).is_empty());
}

#[test]
fn a_failed_message_is_repeated_ever_later_and_at_once_when_the_clock_goes_back() {
    let mut manager = Manager::new();
    assert_eq!(manager.run(1000..1040, &["a"], false), ["1001+a", "1006+a", "1016+a", "1036+a"]);
    assert_eq!(manager.run(0..100, &["a"], true), ["0+a"]);
}

#[test]
fn a_follower_reports_only_that_there_is_no_leader() {
    let mut manager = Manager { leads: false, ..Manager::new() };
    assert_eq!(manager.run(0..5, &["a", NO_LEADER], true), [format!("1+{NO_LEADER}")]);
    assert_eq!(manager.notifier.firing().len(), 2);
    assert!(manager.notifier.to_store(manager.store.read()).is_none());
}

#[test]
fn an_alert_that_ends_during_a_channels_outage_arrives_afterwards() {
    let mut manager = Manager::new();
    manager.run(0..2, &["a"], false);
    assert!(manager.run(2..4, &["b"], false).is_empty());
    manager.run(4..10, &[], false);
    assert_eq!(Vec::from_iter(manager.notifier.failing_channels().into_keys()), ["channel-failing/alerts.ntfy"]);
    assert_eq!(manager.run(10..60, &[], true), ["16+a", "16+b", "17-a", "17-b"]);
    assert!(manager.notifier.failing_channels().is_empty());
}

#[test]
fn a_channel_that_was_switched_off_is_not_failing() {
    let mut manager = Manager::new();
    manager.run(0..2, &["a"], false);
    manager.write(vec![manager.store.read().put(Resource::new(ONLY, Settings::default()))]);
    manager.run(2..3, &["a"], false);
    assert!(manager.notifier.failing_channels().is_empty());
}

#[test]
fn alerts_that_follow_each_other_start_and_end_in_one_message() {
    let mut manager = Manager::new();
    let steps: [(_, &[&str]); 4] = [(0..1, &["node"]), (1..9, &["node", "site"]), (9..14, &["site"]), (14..30, &[])];
    let messages = steps.map(|(seconds, problems)| manager.run(seconds, problems, true)).concat();
    assert_eq!(messages, ["2+node", "2+site", "15-node", "15-site"]);
}

#[test]
fn a_consequence_is_sent_only_if_it_outlasts_its_cause() {
    const FAILED: &str = "backup-failed/data";
    const OVERDUE: &str = "backup-overdue/data";
    let mut manager = Manager::new();
    assert_eq!(manager.run(0..10, &[FAILED], true), [format!("1+{FAILED}")]);
    assert_eq!(manager.run(10..20, &[FAILED, OVERDUE], true), [""; 0]);
    assert_eq!(manager.run(20..400, &[OVERDUE], true), [format!("21-{FAILED}"), format!("321+{OVERDUE}")]);
}

#[test]
fn an_alert_whose_problem_has_ended_says_so_until_it_is_resolved() {
    let mut manager = Manager::new();
    manager.run(0..5, &["a"], true);
    assert_eq!(manager.notifier.shown(&[("a".into(), String::new())].into())["a"], "");
    manager.run(5..6, &[], true);
    assert_eq!(manager.notifier.shown(&Problems::new())["a"], "Just ended: ");
}
