//! Finds the swarm's problems, and decides which of them are alerts. A problem becomes an alert when it has lasted for
//! a delay.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_control::loops::LoopStatus;
use skep_model::Timestamp;
use skep_model::admin::settings::{ALERTS_DELAY, Settings};
use skep_model::data::backup::{BackupHistory, IMAGES, SWARM_STATE, TargetSlot};
use skep_model::monitoring::alerts::{Problems, SentAlerts};
use skep_model::monitoring::overview::{
    BackupRow, BackupState, FailedMove, Health, HealthState, NodeRowState, Overview, ReplicationRow, ReplicationState,
    ServiceRow, Tone, each,
};
use skep_model::monitoring::signals::Signals;
use skep_store::View;

use crate::signals::table::Subject;

/// The one alert that every manager sends by itself.
pub const NO_LEADER: &str = "no-leader/swarm";

const TO_SECOND: &str = " in the second target";
/// A move that the leader keeps trying is an alert from this many failures in a row.
const FAILED_MOVES: u32 = 2;

/// A certificate's name, and the start and end of its validity.
pub type Validity = (String, Timestamp, Timestamp);

pub fn problems(overview: &Overview, certificates: &[Validity], signals: &Signals, now: Timestamp) -> Problems {
    let mut found = Problems::new();
    let mut add = |kind: &str, name: &str, text: String| found.insert(format!("{kind}/{name}"), format!("{text:.500}"));
    for (_, node) in each(&overview.nodes) {
        if node.state == NodeRowState::Down && !node.problem.is_empty() {
            add("node-down", &node.name, node.problem.clone());
        }
    }
    // The signals of a service are part of its state.
    let abnormal = crate::signals::abnormal(signals).filter(|abnormal| abnormal.signal.subject != Subject::Service);
    for abnormal in abnormal.filter(|abnormal| abnormal.signal.needs_action()) {
        add(abnormal.signal.kind, abnormal.subject, abnormal.report.says.clone());
    }
    for (_, service) in each(&overview.services) {
        if let Some(text) = of_service(overview, service) {
            add("task-failing", &service.name, text);
        }
    }
    let automated = each(&overview.services).flat_map(|(_, service)| &service.automation);
    for row in automated.filter(|row| !row.problem.is_empty()) {
        add(&format!("automation-{}", row.feature), &row.service, format!("Service {}: {}", row.service, row.problem));
    }
    for (name, stack) in each(&overview.stacks) {
        if !stack.deploy_failure.is_empty() {
            add("deploy-failed", name, format!("The deploy of stack {name} failed. {}", stack.deploy_failure));
        }
        if let Some(git) = stack.git.as_ref().filter(|git| !git.error.is_empty()) {
            add("git-failing", name, format!("Stack {name} is behind its branch. {}", git.error));
        }
    }
    for (name, volume) in each(&overview.volumes) {
        if let Some(task) = volume.waiting.first() {
            add("volume-waiting", name, format!("Task {task} waits for its data: {}.", volume.obstacle));
        }
        // The alert lasts through the next attempt, and ends with a success or when the volume can stay.
        let is_pursued = |failure: &&FailedMove| !failure.retry_at.is_empty() && failure.attempts >= FAILED_MOVES;
        if let Some(FailedMove { reason, .. }) = volume.failure.as_ref().filter(is_pursued) {
            add("volume-move-failing", name, format!("Volume {name} cannot be moved from {}: {reason}.", volume.home));
        }
        for (kind, text) in volume.backup.iter().flat_map(|backup| backup_problems(&format!("volume {name}"), backup)) {
            add(kind, name, text);
        }
        for (kind, text) in
            volume.second_backup.iter().flat_map(|it| backup_problems(&format!("volume {name}{TO_SECOND}"), it))
        {
            add(kind, &TargetSlot::Second.history_name(name), text);
        }
        if let Some(standby) = volume.standby.as_ref().filter(|standby| standby.failing) {
            add("standby-failing", name, format!("Volume {name} lacks a fresh standby. {}", standby.summary));
        }
        for (kind, text) in volume.replication.iter().flat_map(|row| replication_problems(name, row)) {
            add(kind, name, text);
        }
        if let Some(failover) = &volume.failover {
            add("volume-failover", name, format!("Volume {name} has failed over. {}", failover.summary));
        }
    }
    for (key, target) in each(&overview.backup_target) {
        let slot = TargetSlot::second_if(key == "second");
        let subject = format!("the swarm's state{}", if slot.is_first() { "" } else { TO_SECOND });
        for (kind, text) in backup_problems(&subject, &target.swarm_state) {
            add(kind, &slot.history_name(SWARM_STATE), text);
        }
    }
    for (name, start, end) in certificates {
        let has_begun = |start: &Timestamp| !start.is_ahead_of(now);
        let mut of_name = certificates.iter().filter(|(other, ..)| other == name);
        if !of_name.clone().any(|(_, start, _)| has_begun(start)) {
            let text = format!("The certificate for {name} is not valid before {start}. Check the managers' clocks.");
            add("certificate-early", name, text);
        }
        // Renewal starts when at least a quarter of the time is left.
        let is_ending = end.since(now) <= (end.since(*start) / 4).min(Duration::from_hours(14 * 24));
        if is_ending && !of_name.any(|(_, _, later)| later > end) {
            add("certificate-ending", name, format!("The certificate for {name} ends at {end}."));
        }
    }
    // A broken branch must wake nobody.
    for (stack, _) in each(&overview.stacks).filter(|(_, stack)| !stack.preview_of.is_empty()) {
        found.retain(|key, _| !key.ends_with(&format!("/{stack}")) && !key.contains(&format!("/{stack}_")));
    }
    if !each(&overview.nodes).any(|(_, node)| node.leader) {
        found.insert(
            NO_LEADER.to_owned(),
            "The swarm has no leader: more than half of the managers must be online.".to_owned(),
        );
    }
    found
}

/// Every state that is not green is a problem, but for a change under way that leaves all tasks running. All have one
/// key, so that a service which goes from bad to worse causes one message.
fn of_service(overview: &Overview, service: &ServiceRow) -> Option<String> {
    let ServiceRow { name, health: Health { state, tone, summary }, .. } = service;
    if service.lacks_data {
        return None;
    }
    if service.failing {
        let reason = service.finding.as_ref().map_or("Its tasks have failed repeatedly.", |finding| &finding.says);
        let state =
            if matches!(state, HealthState::Down | HealthState::Unhealthy) { state } else { &HealthState::Failing };
        return Some(format!("Service {name} is {state}. {reason}"));
    }
    let stack = overview.stacks.get(&service.stack).and_then(Option::as_ref);
    let has_own_alert = stack.is_some_and(|stack| !stack.deploy_failure.is_empty())
        || service.automation.iter().any(|row| !row.problem.is_empty())
        || *state == HealthState::NoCertificate;
    match state {
        HealthState::Starting => Some(format!("Service {name} is still starting. {summary}")),
        HealthState::Degraded => Some(format!("Service {name} is degraded. {summary}")),
        _ if *tone >= Tone::Warning && !has_own_alert => Some(format!("Service {name} needs attention. {summary}")),
        // A deploy that has only begun has mended nothing.
        _ if *tone == Tone::Busy => overview.alerts.get(&format!("task-failing/{name}")).cloned().flatten(),
        _ => None,
    }
}

/// Returns the page of the dashboard and the command that show an alert's cause.
pub fn cause_of(view: &View, key: &str) -> (String, String) {
    let (kind, name) = key.split_once('/').unwrap_or((key, ""));
    let pair = |page: &str, command: &str| (format!("#/{page}"), format!("skep {command}"));
    match kind.split('-').next().unwrap_or_default() {
        "task" | "automation" if let Some(service) = view.service_named(name) => {
            pair(&format!("services/{}", service.id), &format!("service explain {name}"))
        }
        "deploy" | "git" => pair(&format!("stacks/{name}"), &format!("timeline {name}")),
        "disk" => pair("nodes", &format!("node df {name}")),
        "memory" => pair("nodes", "top"),
        "kernel" | "lookups" | "port" => pair("nodes", "doctor"),
        "token" => pair("timeline", "token ls"),
        "node" if let Ok(node) = view.find_node(name) => {
            pair(&format!("nodes/{}", node.id), &format!("timeline {name}"))
        }
        "volume" | "standby" => pair(&format!("volumes/{name}"), "volume ls"),
        "network" => pair("nodes", "network doctor"),
        "backup" => pair("backups", "backup status"),
        "guard" => pair("domains", "doctor --swarm"),
        "certificate" => pair("domains", "proxy certificates"),
        _ => pair("timeline", "timeline"),
    }
}

/// Returns the problems of names that have no certificate. Each name has its reason if everybody may read that.
pub fn missing_certificates(names: Vec<(String, Option<String>)>) -> Problems {
    let problems = names.into_iter().map(|(name, reason)| {
        let reason =
            reason.unwrap_or_else(|| "the order failed, and `skep proxy certificates` shows an admin why".to_owned());
        (format!("certificate-missing/{name}"), format!("{name} has no certificate: {reason:.400}."))
    });
    problems.collect()
}

/// Returns what keeps the swarm from coming back: it is a rehearsal, an image is in no backup, a stack did not start
/// from its backup, a database cannot be tested, a change of the key has gone wrong, or the backups of a volume
/// without a home fail.
pub fn gaps_in_backups(view: &View, now: Timestamp) -> Problems {
    let state = view.backup_history(TargetSlot::First, SWARM_STATE).and_then(|history| history.last_good.as_ref());
    let image = state.and_then(|state| state.details.unsaved_images.first_key_value());
    let image = image.map(|(name, reason)| {
        (format!("backup-failed/{IMAGES}"), format!("The image {name} is in no backup: {reason}."))
    });
    let rehearsal =
        view.is_rehearsal().then(|| ("rehearsal/swarm".to_owned(), crate::protection::REHEARSAL.to_owned()));
    let key = crate::key_change::problem(view, now).map(|text| ("backup-key/swarm".to_owned(), text));
    let of_volumes = untested_databases(view).chain(of_plain_copies(view, now));
    image
        .into_iter()
        .chain(rehearsal)
        .chain(key)
        .chain(crate::sealed_copies::failed_checks(view))
        .chain(of_volumes)
        .collect()
}

fn untested_databases(view: &View) -> impl Iterator<Item = (String, String)> {
    view.all::<BackupHistory>().filter(|history| history.spec.schedule.is_some()).filter_map(|history| {
        let doubt = history.spec.database_tests.doubt.as_ref().filter(|doubt| doubt.is_lasting())?;
        let (name, reason) = (history.name, doubt.reason.trim_end_matches('.'));
        let text = format!("skep cannot find out whether the database opens the backup of {name}: {reason:.400}.");
        Some((format!("backup-untested/{name}"), text))
    })
}

fn of_plain_copies(view: &View, now: Timestamp) -> Problems {
    let mut found = Problems::new();
    for name in skep_access::plain_copies(view).into_keys() {
        for slot in TargetSlot::BOTH {
            let subject = format!("volume {name}{}", if slot.is_first() { "" } else { TO_SECOND });
            let problems =
                crate::backups::row(view, slot, &name, now).into_iter().flat_map(|row| backup_problems(&subject, &row));
            found.extend(problems.map(|(kind, text)| (format!("{kind}/{}", slot.history_name(&name)), text)));
        }
    }
    found
}

/// Returns the problems of this manager's loops.
pub fn failing_loops(loops: &BTreeMap<&str, LoopStatus>, settings: &Settings, now: Timestamp) -> Problems {
    let problems = loops.iter().filter_map(|(name, status)| {
        let reason = &status.problem(settings.duration(ALERTS_DELAY), now)?.text;
        let text = format!(
            "The leader's loop \"{name}\" has failed: {}. It keeps trying. The daemon's log has the details; a panic \
             is a bug of skep, so please report it.",
            reason.trim_end_matches('.')
        );
        Some((format!("loop-failing/{name}"), text))
    });
    problems.collect()
}

/// Returns kinds and texts.
fn replication_problems(name: &str, row: &ReplicationRow) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    if row.failing || matches!(row.state, ReplicationState::Alone | ReplicationState::CatchingUp) {
        found.push(("volume-copies", format!("Volume {name} is at risk. {}", row.summary)));
    }
    if !row.filling.is_empty() {
        found.push(("volume-filling", format!("Volume {name} is nearly full. {}", row.filling)));
    }
    if let Some(takeover) = &row.takeover {
        found.push(("volume-failover", format!("Volume {name} has failed over. {}", takeover.summary)));
    }
    found
}

/// Returns kinds and texts. Backups that keep failing are overdue as well in time.
fn backup_problems(subject: &str, backup: &BackupRow) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    if !backup.failing {
        return found;
    }
    if backup.state == BackupState::Unscheduled {
        found.push(("backup-unscheduled", format!("The backups of {subject} have stopped. {}", backup.summary)));
    }
    if backup.overdue {
        found.push(("backup-overdue", format!("The backup of {subject} is overdue. {}", backup.summary)));
    }
    let failures = [
        ("backup-failed", "backup", &backup.failure),
        ("backup-upkeep-failed", "test restore or removal of old snapshots", &backup.upkeep_failure),
        ("backup-not-opened", "test of the backup", &backup.database_failure),
    ];
    for (kind, work, failure) in failures {
        let reason = failure.as_ref().map(|failure| failure.reason.trim_end_matches('.'));
        found.extend(reason.map(|reason| (kind, format!("The last {work} of {subject} failed: {reason}."))));
    }
    found
}

/// A problem becomes an alert when it has lasted for the delay, and stays one until it has been gone as long.
#[derive(Default)]
pub struct Alerts {
    firing: Problems,
    /// Since when each problem's presence differs from `firing`.
    changing: BTreeMap<String, Timestamp>,
}

impl Alerts {
    /// Continues with the alerts that were sent, so that a restart neither repeats nor resolves them.
    pub fn resume(sent: &SentAlerts) -> Self {
        Self { firing: sent.0.values().flat_map(Clone::clone).collect(), changing: BTreeMap::new() }
    }

    /// Returns when the next alert will start or end, if nothing changes.
    pub fn update(&mut self, present: &Problems, delay: Duration, now: Timestamp) -> Option<Timestamp> {
        let keys = present.keys().chain(self.firing.keys());
        let differing = keys.filter(|key| present.contains_key(*key) != self.firing.contains_key(*key));
        self.changing =
            differing.map(|key| (key.clone(), self.changing.get(key).map_or(now, |it| now.min(*it)))).collect();
        self.changing.retain(|_, since| now.since(*since) < delay);
        self.firing.retain(|key, _| self.changing.contains_key(key));
        self.firing.extend(present.clone().into_iter().filter(|(key, _)| !self.changing.contains_key(key)));
        self.changing.values().min().map(|since| since.plus(delay))
    }

    /// Whether an alert is about to start.
    pub(crate) fn is_one_starting(&self) -> bool {
        self.changing.keys().any(|key| !self.firing.contains_key(key))
    }

    pub fn firing(&self) -> &Problems {
        &self.firing
    }
}

#[cfg(test)]
mod tests {
    use skep_model::monitoring::overview::{NodeRow, VolumeRow};

    use super::*;

    /// Each letter is a second, in which the problem is present (`x`) or not.
    fn firing(mut alerts: Alerts, timeline: &str) -> String {
        let step = |(second, letter)| {
            let present = Problems::from_iter((letter == 'x').then(Default::default));
            alerts.update(&present, Duration::from_secs(2), Timestamp::from_secs(second));
            if alerts.firing().is_empty() { '.' } else { 'x' }
        };
        (0..).zip(timeline.chars()).map(step).collect()
    }

    #[test]
    fn brief_problems_and_brief_recoveries_change_nothing() {
        assert_eq!(firing(Alerts::default(), "xx.xxxx..x...."), ".....xxxxxxx..");
        let sent = SentAlerts([("mail".into(), [Default::default()].into())].into());
        assert_eq!(firing(Alerts::resume(&sent), ".xx..."), "xxxxx.");
    }

    #[test]
    fn a_certificate_that_has_not_begun_alerts_unless_another_serves() {
        let day = |days: i64| Timestamp::from_secs(days * 86_400);
        let held = [("early", 180, 210), ("next", 5, 95), ("next", -10, 80)];
        let held = held.map(|(name, start, end)| (name.into(), day(start), day(end)));
        let found = problems(&Overview::default(), &held, &Signals::default(), day(0));
        assert_eq!(Vec::from_iter(found.keys()), ["certificate-early/early", NO_LEADER]);
    }

    #[test]
    fn a_certificate_alerts_after_its_renewal_was_due() {
        let day = |days: i64| Timestamp::from_secs(days * 86_400);
        let held = [("late", -80, 10), ("short", -3, 3), ("fine", -70, 20), ("renewed", -89, 1), ("renewed", 0, 90)];
        let found = problems(
            &Overview::default(),
            &held.map(|(name, a, b)| (name.into(), day(a), day(b))),
            &Signals::default(),
            day(0),
        );
        assert_eq!(Vec::from_iter(found.keys()), ["certificate-ending/late", NO_LEADER]);
    }

    #[test]
    fn a_node_with_another_problem_is_not_reported_as_down() {
        let is_reported = |state: &str| {
            let node = NodeRow { state: state.into(), problem: "A problem.".into(), ..NodeRow::default() };
            let overview = Overview { nodes: [("id".into(), Some(node))].into(), ..Overview::default() };
            problems(&overview, &[], &Signals::default(), Timestamp::ZERO).contains_key("node-down/")
        };
        assert!(is_reported("down") && !is_reported("ready"));
    }

    #[test]
    fn a_waiting_task_and_a_move_that_keeps_failing_are_alerts() {
        let alerts = |volume: VolumeRow| {
            let overview = Overview { volumes: [("data".into(), Some(volume))].into(), ..Overview::default() };
            let found = problems(&overview, &[], &Signals::default(), Timestamp::ZERO);
            Vec::from_iter(found.into_keys().filter(|key| key != NO_LEADER)).join(" ")
        };
        let failed = |attempts, retry_at: &str| VolumeRow {
            failure: Some(FailedMove { attempts, retry_at: retry_at.into(), ..FailedMove::default() }),
            ..VolumeRow::default()
        };
        assert_eq!(alerts(VolumeRow { waiting: vec!["db.1".into()], ..VolumeRow::default() }), "volume-waiting/data");
        assert_eq!(alerts(failed(2, "soon")), "volume-move-failing/data");
        assert_eq!([failed(1, "soon"), failed(5, "")].map(alerts), ["", ""]);
    }

    #[test]
    fn the_alert_of_a_service_lasts_through_its_update_and_none_begins_there() {
        let fires = |tone, was_firing: bool| {
            let service = ServiceRow { health: Health { tone, ..Health::default() }, ..ServiceRow::default() };
            let mut overview = Overview { services: [("id".into(), Some(service))].into(), ..Overview::default() };
            overview.alerts.extend(was_firing.then(|| ("task-failing/".into(), Some("down".into()))));
            problems(&overview, &[], &Signals::default(), Timestamp::ZERO).contains_key("task-failing/")
        };
        assert!(fires(Tone::Busy, true));
        assert!(!fires(Tone::Busy, false) && !fires(Tone::Good, true));
    }
}
