//! Decides which alert messages a manager sends, and when the manager retries a message that could not be delivered.
//!
//! Every manager keeps the alerts up to date, but only the leader sends messages. The caller runs [`Notifier::step`],
//! sends each [`Notice`], and reports the result to [`Notifier::sent`]. The caller then writes the change that
//! [`Notifier::to_store`] returns.

mod consequences;
mod outages;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::admin::settings::{ALERT_CHANNELS, ALERTS_DELAY, Settings};
use skep_model::monitoring::alerts::{Problems, SentAlerts};
use skep_model::resource::{ONLY, Resource};
use skep_store::{Change, View};

use self::consequences::KnownCauses;
use self::outages::Outages;
use crate::alerts::{Alerts, NO_LEADER};
use crate::silences::silenced_until;

/// Longest time between two steps.
pub const MAX_REST: Duration = Duration::from_secs(60);
/// Debounce time: changes of the state within it are handled together.
pub const DEBOUNCE: Duration = Duration::from_secs(1);
/// Pause after a channel's first failure. It doubles with each further one, up to [`MAX_RETRY_PAUSE`].
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(320);
/// Most alerts that a failing channel still gets after they have ended. A server may refuse a long message.
const MAX_MISSED: usize = 20;

/// Pause after a change. It grows with the swarm, because each step reads all of it.
pub fn debounce(view: &View) -> Duration {
    const NODES_PER_SECOND: usize = 250;
    DEBOUNCE.max(Duration::from_secs((view.nodes_len() / NODES_PER_SECOND) as u64))
}

/// A message for one channel.
#[derive(Clone, Debug, PartialEq)]
pub struct Notice {
    /// Key of the channel's setting.
    pub channel: &'static str,
    pub started: Problems,
    pub resolved: Problems,
    scope: Scope,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// The alert [`NO_LEADER`], which each manager sends by itself and cannot store.
    Manager,
    /// All other alerts.
    Swarm,
}

#[derive(Clone, Copy)]
struct Retry {
    pause: Duration,
    at: Timestamp,
}

/// The alerts whose start a channel has yet to take. It gets them even if they end first, and then their end.
type Owed = BTreeMap<(&'static str, Scope), Problems>;

#[derive(Default)]
pub struct Notifier {
    alerts: Option<Alerts>,
    /// Time at which the next alert starts or ends, if nothing changes.
    next_change: Option<Timestamp>,
    sent_by_manager: SentAlerts,
    /// While this manager leads: what the channels were told, which can be ahead of the replicated state.
    sent_by_swarm: Option<SentAlerts>,
    last_stored: SentAlerts,
    /// By channel.
    retries: BTreeMap<&'static str, Retry>,
    owed: Owed,
    has_unsent: bool,
    was_passive: bool,
    outages: Outages,
    known_causes: KnownCauses,
}

impl Notifier {
    /// Updates the alerts with the present problems, and returns the messages that are due.
    pub fn step(&mut self, view: &View, present: &Problems, leads: bool, now: Timestamp) -> Vec<Notice> {
        let settings = view.settings();
        let stored = view.only::<SentAlerts>();
        let alerts = self.alerts.get_or_insert_with(|| {
            self.outages = Outages::resume(&stored);
            Alerts::resume(&stored)
        });
        self.next_change = alerts.update(present, settings.duration(ALERTS_DELAY), now);
        // The alerts of a rehearsal must not be sent after it.
        if std::mem::replace(&mut self.was_passive, view.is_passive()) && !view.is_passive() {
            *alerts = Alerts::resume(&stored);
            self.next_change = alerts.update(present, settings.duration(ALERTS_DELAY), now);
        }
        if view.is_passive() {
            return Vec::new();
        }
        let mut audible = alerts.firing().clone();
        self.known_causes.remember(&self.outages.told(), now);
        let is_news = |key: &str| silenced_until(view, key, now).is_none() && !self.known_causes.explain(view, key);
        audible.retain(|key, _| self.outages.is_told(key) || is_news(key));
        let held_until = self.outages.update(&audible, alerts.is_one_starting(), settings.duration(ALERTS_DELAY), now);
        self.next_change = self.next_change.into_iter().chain(held_until).min();
        let (of_manager, of_swarm) = self.outages.told().into_iter().partition(|(key, _)| key == NO_LEADER);

        // The replicated state counts unless this leader has yet to write it.
        let is_unchanged = std::mem::replace(&mut self.last_stored, stored.clone()) == stored;
        self.sent_by_swarm = leads.then(|| self.sent_by_swarm.take().filter(|_| is_unchanged).unwrap_or(stored));
        let mut notices = unsent(&settings, Scope::Manager, &of_manager, &self.owed, &mut self.sent_by_manager);
        if let Some(sent) = &mut self.sent_by_swarm {
            notices.extend(unsent(&settings, Scope::Swarm, &of_swarm, &self.owed, sent));
        }
        self.owed = notices.iter().map(|notice| ((notice.channel, notice.scope), notice.started.clone())).collect();
        self.retries.retain(|channel, _| notices.iter().any(|notice| notice.channel == *channel));
        let count = notices.len();
        // A time further ahead than the pause comes from a clock that was set back since.
        let must_wait = |retry: &Retry| now < retry.at && retry.at <= now.plus(retry.pause);
        notices.retain(|notice| !self.retries.get(notice.channel).is_some_and(must_wait));
        self.has_unsent = notices.len() < count;
        notices
    }

    /// Records whether a message has arrived.
    pub fn sent(&mut self, notice: &Notice, has_arrived: bool, now: Timestamp) {
        let earlier = self.retries.remove(notice.channel);
        if !has_arrived {
            let pause = earlier.map_or(RETRY_PAUSE, |retry| (retry.pause * 2).min(MAX_RETRY_PAUSE));
            self.retries.insert(notice.channel, Retry { pause, at: now.plus(pause) });
            self.has_unsent = true;
            return;
        }
        self.owed.remove(&(notice.channel, notice.scope));
        self.has_unsent |= !except(&notice.started, &self.outages.told()).is_empty();
        let sent = match (notice.scope, &mut self.sent_by_swarm) {
            (Scope::Manager, _) => &mut self.sent_by_manager,
            (Scope::Swarm, Some(sent)) => sent,
            (Scope::Swarm, None) => return,
        };
        let known = sent.0.entry(notice.channel.to_owned()).or_default();
        known.retain(|key, _| !notice.resolved.contains_key(key));
        known.extend(notice.started.clone());
        sent.0.retain(|_, known| !known.is_empty());
    }

    /// Returns the change that tells the next leader what the channels know, unless the state has it already.
    pub fn to_store(&self, view: &View) -> Option<Change> {
        let sent = self.sent_by_swarm.as_ref().filter(|sent| **sent != view.only::<SentAlerts>())?;
        Some(view.put(Resource::new(ONLY, sent.clone())))
    }

    /// Records that the change of [`Self::to_store`] was written, so that it is not taken for another leader's.
    pub fn stored(&mut self) {
        self.last_stored = self.sent_by_swarm.clone().unwrap_or_default();
    }

    /// Returns the time until the next step, if nothing changes before.
    pub fn rest(&self, view: &View, now: Timestamp) -> Duration {
        let longest = if self.has_unsent || self.to_store(view).is_some() { RETRY_PAUSE } else { MAX_REST };
        self.next_change.map_or(longest, |at| at.since(now).min(longest))
    }

    /// Returns the problems of channels whose last message has failed. Every role reads alerts, so they lack the
    /// error, which may quote the channel's secret URL.
    pub fn failing_channels(&self) -> Problems {
        let problems = self.retries.keys().map(|channel| {
            let text = format!("Alerts cannot be sent by {channel}, so they are late. `skep alert test` shows why.");
            (failure_of(channel), text)
        });
        problems.collect()
    }

    /// Whether a problem has begun, and has not lasted for the delay yet.
    pub fn is_one_starting(&self) -> bool {
        self.alerts.as_ref().is_some_and(Alerts::is_one_starting)
    }

    /// Returns the alerts with which the next step begins. Before the first, they are those that were sent.
    pub fn firing_at_start(&self, view: &View) -> Problems {
        if self.alerts.is_some() { self.firing() } else { Alerts::resume(&view.only()).firing().clone() }
    }

    /// Returns the open alerts for people. An alert stays open for the delay after its problem's end, and says so.
    pub fn shown(&self, present: &Problems) -> Problems {
        let mut alerts = self.firing();
        for (_, text) in alerts.iter_mut().filter(|(key, _)| !present.contains_key(*key)) {
            *text = format!("Just ended: {text}");
        }
        alerts
    }

    pub fn firing(&self) -> Problems {
        self.alerts.as_ref().map_or_else(Problems::new, |alerts| alerts.firing().clone())
    }
}

/// Returns a message for each channel whose knowledge differs from `firing`. Forgets channels that were switched off.
fn unsent(settings: &Settings, scope: Scope, firing: &Problems, owed: &Owed, sent: &mut SentAlerts) -> Vec<Notice> {
    let configured = ALERT_CHANNELS.iter().filter(|setting| !settings.text(setting).is_empty());
    let channels: Vec<&'static str> = configured.map(|setting| setting.key).collect();
    sent.0.retain(|channel, _| channels.contains(&channel.as_str()));
    let nothing = Problems::new();
    let notices = channels.into_iter().map(|channel| {
        let known = sent.0.get(channel).unwrap_or(&nothing);
        let missed = except(owed.get(&(channel, scope)).unwrap_or(&nothing), firing);
        let mut due: Problems = missed.into_iter().take(MAX_MISSED).chain(firing.clone()).collect();
        due.remove(&failure_of(channel));
        Notice { channel, started: except(&due, known), resolved: except(known, firing), scope }
    });
    notices.filter(|notice| !notice.started.is_empty() || !notice.resolved.is_empty()).collect()
}

/// Returns the key of the alert about a failing channel. That channel itself does not get it.
fn failure_of(channel: &str) -> String {
    format!("channel-failing/{channel}")
}

/// Returns the alerts that are in `these` and not in `those`.
fn except(these: &Problems, those: &Problems) -> Problems {
    these.clone().into_iter().filter(|(key, _)| !those.contains_key(key)).collect()
}
