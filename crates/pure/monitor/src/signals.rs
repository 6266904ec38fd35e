//! Anomaly detection: decides which *signals*, such as a service's error rate or a host's disk use, are abnormal
//! (ADR 0060).
//!
//! The leader stores the abnormal signals in the swarm's state. Status lists, `skep explain`, alerts and metrics read
//! them through [`abnormal`].
//!
//! Read first: [`table`], then [`Watch::judge`]. The other submodules have the rules, such as those for hosts or for
//! services.

mod hosts;
mod page_times;
mod services;
mod shares;
pub mod table;
mod tokens;
pub mod way_in;

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::monitoring::signals::{SignalReport, Signals};
use skep_model::resource::{ONLY, Resource};
use skep_model::{NodeId, Timestamp};
use skep_store::{Change, Format, View};

pub use self::page_times::PageTimes;
use self::table::{SIGNALS, Signal, Subject};
use self::way_in::WayIn;
use crate::Metrics;

/// A report keeps its numbers until the next regular sample, because each new text is a write.
const TEXT_LIFE: Duration = Duration::from_secs(55);
/// Limits of the stored reports, and of the letters in each.
const MAX_REPORTS: usize = 500;
const MAX_LETTERS: usize = 500;

/// An abnormal signal.
#[derive(Clone, Copy)]
pub struct Abnormal<'a> {
    pub signal: &'static Signal,
    /// The name of its host, service or token.
    pub subject: &'a str,
    pub report: &'a SignalReport,
}

/// Leaves out the kinds of a newer release.
pub fn abnormal(signals: &Signals) -> impl Iterator<Item = Abnormal<'_>> {
    signals.abnormal.iter().filter_map(|(key, report)| {
        let (kind, subject) = key.split_once('/')?;
        Some(Abnormal { signal: SIGNALS.iter().find(|signal| signal.kind == kind)?, subject, report })
    })
}

/// Returns the stored signals of one subject, in the order of the table.
pub(crate) fn of<'a>(view: &'a View, kind: Subject, subject: &'a str) -> impl Iterator<Item = Abnormal<'a>> {
    let stored = view.get::<Signals>(ONLY).map(|stored| &stored.spec.abnormal).filter(|all| !all.is_empty());
    SIGNALS
        .iter()
        .filter(move |signal| signal.subject == kind)
        .filter_map(move |signal| Some(Abnormal { signal, subject, report: stored?.get(&signal.key(subject))? }))
}

/// The leader's measurements. A new leader begins with the stored signals, and keeps each until it knows better.
#[derive(Default)]
pub struct Watch {
    pub page_times: PageTimes,
    pub way_in: WayIn,
    last: Option<Signals>,
}

impl Watch {
    pub fn judge(&mut self, view: &View, leader: &NodeId, metrics: &Metrics, now: Timestamp) -> Signals {
        let before = self.last.take().unwrap_or_else(|| view.only());
        let mut round = Round { view, metrics, now, before: &before, found: BTreeMap::new() };
        self.page_times.forget_ended(view);
        services::judge(&mut round, &self.page_times);
        hosts::judge(&mut round);
        tokens::judge(&mut round);
        let reached = self.way_in.judge(&mut round, leader);
        self.last.insert(Signals { abnormal: round.found, reached }).clone()
    }
}

/// Returns `None` if the state has these signals already, or if an older manager could not read them.
pub fn to_store(view: &View, signals: &Signals) -> Option<Change> {
    let is_due = view.format() >= Format::FOURTH && *signals != view.only::<Signals>();
    is_due.then(|| view.put(Resource::new(ONLY, signals.clone())))
}

/// A round judges all subjects once. A signal that no rule raises or keeps is normal.
struct Round<'a> {
    view: &'a View,
    metrics: &'a Metrics,
    now: Timestamp,
    before: &'a Signals,
    found: BTreeMap<String, SignalReport>,
}

impl<'a> Round<'a> {
    /// The present time as the history takes it.
    fn seconds(&self) -> u64 {
        self.now.since(Timestamp::ZERO).as_secs()
    }

    fn earlier(&self, signal: &Signal, subject: &str) -> Option<&'a SignalReport> {
        self.before.abnormal.get(&signal.key(subject))
    }

    /// The time since which a signal is abnormal, as the history takes it.
    fn since(&self, signal: &Signal, subject: &str) -> Option<u64> {
        self.earlier(signal, subject).map(|report| report.since.since(Timestamp::ZERO).as_secs())
    }

    fn has(&self, signal: &Signal, subject: &str) -> bool {
        self.found.contains_key(&signal.key(subject))
    }

    fn raise(&mut self, signal: &Signal, subject: &str, says: &str, advice: &str) {
        let earlier = self.earlier(signal, subject);
        let is_fresh = |earlier: &&SignalReport| {
            earlier.says == says || (earlier.measured_at..earlier.measured_at.plus(TEXT_LIFE)).contains(&self.now)
        };
        let report = earlier.filter(is_fresh).cloned().unwrap_or_else(|| SignalReport {
            says: format!("{says:.MAX_LETTERS$}"),
            advice: advice.to_owned(),
            since: earlier.map_or(self.now, |earlier| earlier.since),
            measured_at: self.now,
        });
        if self.found.len() < MAX_REPORTS {
            self.found.insert(signal.key(subject), report);
        }
    }

    /// Leaves signals as they were, for lack of a measurement.
    fn keep(&mut self, signals: &[&Signal], subject: &str) {
        for signal in signals {
            if let Some(report) = self.earlier(signal, subject) {
                self.found.entry(signal.key(subject)).or_insert_with(|| report.clone());
            }
        }
    }
}
