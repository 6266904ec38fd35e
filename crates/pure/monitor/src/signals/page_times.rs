//! Detects slow services by the time that their tasks take to answer the leader's periodic test requests.
//!
//! A test always requests the same page. So downloads and long polls cannot distort the measurement, as they do with
//! visitors' requests. The tests also measure a site that has no visitors.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::monitoring::usage::Usage;
use skep_model::services::task::Task;
use skep_model::{ServiceId, TaskId};
use skep_store::View;

use crate::History;

/// A quicker answer is normal, whatever the past.
const SLOW: Duration = Duration::from_secs(1);
/// Seconds for which every answer must have been slow.
const LASTING: u64 = 45;
/// Slow answers count as the past after this many seconds, so that a lasting change becomes usual within weeks.
const NEWEST_PAST: u64 = 86_400;
const TIMES_THE_USUAL: f64 = 4.0;

#[derive(Default)]
pub struct PageTimes {
    /// The tasks that were checked, with their slow answers since the last quick one.
    tasks: BTreeMap<TaskId, Option<SlowAnswers>>,
}

/// Times are seconds since 1970.
#[derive(Clone, Copy)]
struct SlowAnswers {
    first_at: u64,
    last_at: u64,
    /// A mean in which the newest count most.
    seconds: f64,
}

pub(super) enum Speed {
    Unknown,
    Usual,
    Slow { seconds: f64, usual: f64, lasted: Duration },
}

fn series(service: &ServiceId) -> String {
    format!("page:{service}")
}

impl PageTimes {
    /// Records an answer, and returns whether signals may have changed. `now` is in seconds since 1970.
    pub fn record(&mut self, history: &mut History, task: &Task, time: Duration, now: u64) -> bool {
        let seconds = time.as_secs_f64();
        history.record(&series(&task.service_id), now..=now, Usage { cpu: seconds, ..Usage::default() });
        let known = self.tasks.entry(task.id.clone()).or_default();
        let earlier = known.take();
        *known = (time >= SLOW).then(|| SlowAnswers {
            first_at: earlier.map_or(now, |earlier| earlier.first_at.min(now)),
            last_at: now,
            seconds: earlier.map_or(seconds, |earlier| earlier.seconds.midpoint(seconds)),
        });
        earlier.is_some() || known.is_some()
    }

    pub(super) fn forget_ended(&mut self, view: &View) {
        self.tasks.retain(|id, _| view.task(id).is_some_and(|task| view.is_up(task)));
    }

    /// `abnormal_since` is the start of the service's signal, which may be older than this leader's answers.
    pub(super) fn speed(&self, history: &History, task: &Task, abnormal_since: Option<u64>) -> Speed {
        let slow = match self.tasks.get(&task.id) {
            Some(None) => return Speed::Usual,
            Some(Some(slow)) if slow.last_at >= slow.first_at + LASTING => slow,
            Some(Some(_)) | None => return Speed::Unknown,
        };
        let began = abnormal_since.map_or(slow.first_at, |since| slow.first_at.min(since.saturating_sub(LASTING)));
        let began = began.max(slow.last_at.saturating_sub(NEWEST_PAST));
        // The usual time is the lower quartile, so that a gradual decay does not raise it much.
        let mut past = Vec::from_iter(history.points(&series(&task.service_id), 0..began).map(|(_, mean)| mean.cpu));
        past.sort_by(f64::total_cmp);
        match past.get(past.len() / 4) {
            None => Speed::Unknown,
            Some(usual) if slow.seconds < TIMES_THE_USUAL * usual => Speed::Usual,
            Some(&usual) => {
                Speed::Slow { seconds: slow.seconds, usual, lasted: Duration::from_secs(slow.last_at - slow.first_at) }
            }
        }
    }
}
