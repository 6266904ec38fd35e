//! Decides which messages about alerts a manager sends, and when it repeats one that has failed.
//!
//! Every manager keeps the alerts up to date, and the leader sends them. The caller runs [`Notifier::step`], sends each
//! [`Notice`] and reports it to [`Notifier::sent`], and then writes the change of [`Notifier::to_store`].

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::alerts::{Problems, SentAlerts};
use skep_model::resource::{ONLY, Resource};
use skep_model::settings::{ALERTS_DELAY, ALERTS_NTFY, ALERTS_SMTP, ALERTS_WEBHOOK, Setting, Settings};
use skep_store::{Change, View};

use crate::alerts::{Alerts, NO_LEADER};

/// The settings that each switch on one channel.
const ALERT_CHANNELS: [&Setting; 3] = [ALERTS_WEBHOOK, ALERTS_NTFY, ALERTS_SMTP];
/// Longest time between two steps.
pub const MAX_REST: Duration = Duration::from_secs(60);
/// Debounce time: changes of the state within it are handled together.
pub const DEBOUNCE: Duration = Duration::from_secs(1);
/// Pause after a channel's first failure. It doubles with each further one, up to [`MAX_RETRY_PAUSE`].
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(320);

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

#[derive(Clone, Copy, Debug, PartialEq)]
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
    has_unsent: bool,
}

impl Notifier {
    /// Updates the alerts with the present problems, and returns the messages that are due.
    pub fn step(&mut self, view: &View, present: &Problems, leads: bool, now: Timestamp) -> Vec<Notice> {
        let settings = view.settings();
        let stored = view.only::<SentAlerts>();
        let alerts = self.alerts.get_or_insert_with(|| Alerts::resume(&stored));
        self.next_change = alerts.update(present, settings.duration(ALERTS_DELAY), now);
        let (of_manager, of_swarm) = alerts.firing().clone().into_iter().partition(|(key, _)| key == NO_LEADER);

        // The replicated state counts unless this leader has yet to write it.
        let is_unchanged = std::mem::replace(&mut self.last_stored, stored.clone()) == stored;
        self.sent_by_swarm = leads.then(|| self.sent_by_swarm.take().filter(|_| is_unchanged).unwrap_or(stored));
        let mut notices = unsent(&settings, Scope::Manager, &of_manager, &mut self.sent_by_manager);
        if let Some(sent) = &mut self.sent_by_swarm {
            notices.extend(unsent(&settings, Scope::Swarm, &of_swarm, sent));
        }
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

    /// Returns the time until the next step, if nothing changes before.
    pub fn rest(&self, view: &View, now: Timestamp) -> Duration {
        let longest = if self.has_unsent || self.to_store(view).is_some() { RETRY_PAUSE } else { MAX_REST };
        self.next_change.map_or(longest, |at| at.since(now).min(longest))
    }

    pub fn firing(&self) -> Problems {
        self.alerts.as_ref().map_or_else(Problems::new, |alerts| alerts.firing().clone())
    }
}

/// Returns a message for each channel whose knowledge differs from `firing`. Forgets channels that were switched off.
fn unsent(settings: &Settings, scope: Scope, firing: &Problems, sent: &mut SentAlerts) -> Vec<Notice> {
    let configured = ALERT_CHANNELS.iter().filter(|setting| !settings.text(setting).is_empty());
    let channels: Vec<&'static str> = configured.map(|setting| setting.key).collect();
    sent.0.retain(|channel, _| channels.contains(&channel.as_str()));
    let nothing = Problems::new();
    let notices = channels.into_iter().map(|channel| {
        let known = sent.0.get(channel).unwrap_or(&nothing);
        Notice { channel, started: except(firing, known), resolved: except(known, firing), scope }
    });
    notices.filter(|notice| !notice.started.is_empty() || !notice.resolved.is_empty()).collect()
}

/// Returns the alerts that are in `these` and not in `those`.
fn except(these: &Problems, those: &Problems) -> Problems {
    these.clone().into_iter().filter(|(key, _)| !those.contains_key(key)).collect()
}
