//! Groups related alerts into an outage. A dead host and the sites that it takes down then cause one message when the
//! outage begins, and one message when it ends.

use std::time::Duration;

use skep_model::Timestamp;
use skep_model::monitoring::alerts::{Problems, SentAlerts};

/// An ended alert waits for the rest of its outage for at most this many delays. With the default, that covers the
/// five minutes for which a crash loop stays red.
const DELAYS_FOR_THE_END: u32 = 12;

#[derive(Debug, Default)]
pub(super) struct Outages {
    outages: Vec<Outage>,
    /// Time since which a new alert has waited for others that are about to start.
    gathering_since: Option<Timestamp>,
}

#[derive(Debug)]
struct Outage {
    alerts: Problems,
    /// Time since which some of them have been over.
    ending_since: Option<Timestamp>,
}

impl Outages {
    pub(super) fn resume(sent: &SentAlerts) -> Self {
        let alerts = Problems::from_iter(sent.0.values().flat_map(Clone::clone));
        Self {
            outages: alerts.into_iter().map(|alert| Outage { alerts: [alert].into(), ending_since: None }).collect(),
            gathering_since: None,
        }
    }

    /// The alerts that the channels should know now.
    pub(super) fn told(&self) -> Problems {
        self.outages.iter().flat_map(|outage| outage.alerts.clone()).collect()
    }

    pub(super) fn is_told(&self, key: &str) -> bool {
        self.outages.iter().any(|outage| outage.alerts.contains_key(key))
    }

    /// Returns the time at which something that is held back becomes due.
    pub(super) fn update(
        &mut self,
        firing: &Problems,
        are_more_coming: bool,
        delay: Duration,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let mut times = Vec::new();
        let mut holds = |since: &mut Option<Timestamp>, has_reason: bool, limit: Duration| {
            let begun = since.map_or(now, |since| since.min(now));
            *since = (has_reason && now.since(begun) < limit).then_some(begun);
            times.extend(since.map(|since| since.plus(limit)));
            since.is_some()
        };
        for outage in &mut self.outages {
            let lasting = outage.alerts.keys().filter_map(|key| Some((key.clone(), firing.get(key)?.clone())));
            let lasting = Problems::from_iter(lasting);
            let is_partly_over = !lasting.is_empty() && lasting.len() < outage.alerts.len();
            if !holds(&mut outage.ending_since, is_partly_over, delay.saturating_mul(DELAYS_FOR_THE_END)) {
                outage.alerts = lasting;
            }
        }
        self.outages.retain(|outage| !outage.alerts.is_empty());
        let mut new = firing.clone();
        new.retain(|key, _| !self.is_told(key));
        if !holds(&mut self.gathering_since, are_more_coming && !new.is_empty(), delay) && !new.is_empty() {
            self.outages.push(Outage { alerts: new, ending_since: None });
        }
        times.into_iter().min()
    }
}
