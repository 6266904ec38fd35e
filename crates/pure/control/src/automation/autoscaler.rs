//! The autoscaler: computes a service's number of tasks from its load over time.
//!
//! The wanted number is the total load divided by the target load per task. It is not computed by multiplying the
//! present number of tasks, because an update adds extra tasks, which would then raise the result. A missing
//! measurement counts as unknown, not as zero. While a measurement is missing, the service can scale up, but never
//! down.

use std::collections::VecDeque;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::deploys::automation::scale::{Obstacle, Scale};
use skep_model::time::in_words;

/// The load is averaged over this time, or over the cooldown if that is shorter.
const LONG_WINDOW: Duration = Duration::from_secs(60);
/// In a burst the average over this time counts, too. It is also the time for which one step up is limited.
const SHORT_WINDOW: Duration = Duration::from_secs(6);
/// A burst is a load of this many times what the tasks are meant for.
const BURST: f64 = 2.0;
/// A load that is this near to the target changes nothing.
const TOLERANCE: f64 = 0.1;
/// A step up doubles the count, or adds this many tasks.
const STEP: u64 = 4;
/// One sample can be an accident.
const MIN_SAMPLES: usize = 2;

/// The sums over all hosts at one time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) at: Timestamp,
    pub(super) cores: f64,
    pub(super) memory_bytes: u64,
    pub(super) in_flight: f64,
    /// False if a host or a task is missing in the sums.
    pub(super) is_complete: bool,
}

/// The state of the service's tasks.
#[derive(Clone, Copy)]
pub(super) struct Tasks {
    pub(super) count: u64,
    /// Tasks of the last step do not run yet, so its effect is unknown.
    pub(super) are_starting: bool,
    pub(super) are_updating: bool,
}

pub(super) struct Advice {
    pub(super) count: u64,
    pub(super) obstacle: Option<Obstacle>,
    /// The measurement that led to it, as a clause.
    pub(super) reason: String,
}

/// It lives only in the leader's memory. A new one takes nothing away for one cooldown.
pub(super) struct Autoscaler {
    samples: VecDeque<Sample>,
    /// The recommendations within the cooldown that no later one has reached, so the first is the highest.
    recommendations: VecDeque<(Timestamp, u64)>,
    burst_until: Timestamp,
    /// The start of the last step up, and the count before it.
    step: (Timestamp, u64),
    count: u64,
    complete_at: Timestamp,
    /// True if a request was in flight on some host since the last sample.
    pub(super) was_used: bool,
}

impl Autoscaler {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            samples: VecDeque::new(),
            recommendations: VecDeque::new(),
            burst_until: Timestamp::ZERO,
            step: (Timestamp::ZERO, 0),
            count: 0,
            complete_at: now,
            was_used: false,
        }
    }

    pub(super) fn advise(&mut self, scale: &Scale, tasks: Tasks, sample: Sample) -> Advice {
        let (now, count) = (sample.at, tasks.count);
        let window = LONG_WINDOW.min(scale.cooldown);
        self.samples.retain(|earlier| now.since(earlier.at) < window);
        self.samples.push_back(sample);
        if sample.is_complete {
            self.complete_at = now;
        }
        let (recommendation, reason) = self.recommendation(scale, count, window, now);
        // An idle task uses some CPU, so only requests keep a service awake.
        let is_idle = !std::mem::take(&mut self.was_used) && scale.may_sleep();
        let recommendation = if is_idle { 0 } else { recommendation.max(1) };
        let has_grown = std::mem::replace(&mut self.count, count) < count;
        let is_doubtful = tasks.are_updating || self.samples.iter().any(|sample| !sample.is_complete);
        let highest = self.remember(
            if has_grown || is_doubtful { recommendation.max(count) } else { recommendation },
            scale.cooldown,
            now,
        );

        let obstacle = if now.since(self.complete_at) > LONG_WINDOW + scale.warm_up {
            Some(Obstacle::Unmeasured)
        } else {
            (highest > scale.max && count == scale.max).then_some(Obstacle::AtMaximum)
        };
        let cooldown = in_words(scale.cooldown);
        let (count, reason) = if count == 0 && recommendation > 0 {
            (1, "a request has arrived".to_owned())
        } else if recommendation > count && !tasks.are_starting && self.samples.len() >= MIN_SAMPLES {
            (recommendation.min(self.step_limit(count, now)), reason)
        } else if highest == 0 {
            (0, format!("no request was in flight for {cooldown}"))
        } else if highest < count {
            (highest, format!("{reason}, and it has needed no more tasks for {cooldown}"))
        } else {
            (count, reason)
        };
        Advice { count: count.clamp(scale.min, scale.max), obstacle, reason }
    }

    /// Returns the highest count that a target asks for, with the measurement.
    fn recommendation(&mut self, scale: &Scale, count: u64, window: Duration, now: Timestamp) -> (u64, String) {
        type Measure = fn(&Sample) -> f64;
        let targets: [(Option<f64>, &str, Measure); 3] = [
            (scale.cpu, "cores", |sample| sample.cores),
            (scale.memory.map(mebibytes), "MiB of memory", |sample| mebibytes(sample.memory_bytes)),
            (scale.requests, "requests in flight", |sample| sample.in_flight),
        ];
        let mut highest = (0, String::new());
        for (target, unit, measure) in targets {
            let Some(target) = target else { continue };
            let [short, long] = [SHORT_WINDOW.min(window), window].map(|window| {
                let recent = self.samples.iter().filter(|sample| now.since(sample.at) < window);
                (recent.clone().map(measure).sum::<f64>() / recent.count() as f64, window)
            });
            let capacity = target * count.max(1) as f64;
            // Small steps by the long average could keep a rising load just below a burst.
            if short.0 >= BURST * capacity || long.0 > (1.0 + TOLERANCE) * capacity {
                self.burst_until = now.plus(window);
            }
            let (load, window) = if now < self.burst_until && short.0 > long.0 { short } else { long };
            let recommendation =
                if (load / capacity - 1.0).abs() <= TOLERANCE { count } else { (load / target).ceil() as u64 };
            if recommendation >= highest.0 {
                let time = in_words(window);
                let shown = (target * 1000.0).round() / 1000.0;
                highest = (
                    recommendation,
                    format!("the load was {load:.2} {unit} over {time}, with a target of {shown} for each task"),
                );
            }
        }
        highest
    }

    /// Adds a recommendation, and returns the highest within the cooldown.
    fn remember(&mut self, recommendation: u64, cooldown: Duration, now: Timestamp) -> u64 {
        self.recommendations.retain(|(at, earlier)| now.since(*at) < cooldown && *earlier > recommendation);
        self.recommendations.push_back((now, recommendation));
        self.recommendations[0].1
    }

    fn step_limit(&mut self, count: u64, now: Timestamp) -> u64 {
        if now.since(self.step.0) >= SHORT_WINDOW {
            self.step = (now, count);
        }
        let before = self.step.1;
        (before + before.max(STEP)).max(count)
    }
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
