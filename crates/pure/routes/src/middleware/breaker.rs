//! The circuit breaker: refuses requests for a while when a service fails too often or answers too slowly. The user
//! configures the thresholds.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use http::StatusCode;

use crate::Result;
use crate::expression::{Call, Expression};
use crate::options::Options;

/// Length of the sliding window of responses that the condition is checked on. It holds at most [`MAX_SAMPLES`].
const WINDOW: Duration = Duration::from_secs(10);
const MAX_SAMPLES: usize = 1000;

pub struct Breaker {
    condition: Expression<(Measure, &'static str, f64)>,
    check_period: Duration,
    /// Time for which all requests are refused after the breaker has tripped.
    fallback: Duration,
    /// Time after `fallback` in which the share of admitted requests grows from none to all.
    recovery: Duration,
    pub refusal: StatusCode,
}

enum Measure {
    NetworkErrors,
    StatusRatio(Range<f64>, Range<f64>),
    LatencyPercentile(f64),
}

#[derive(Default)]
pub struct Circuit {
    samples: VecDeque<Sample>,
    next_check: Duration,
    opened_at: Option<Duration>,
}

pub struct Sample {
    pub at: Duration,
    pub status: u16,
    pub latency: Duration,
}

impl Breaker {
    pub(super) fn read(options: &mut Options) -> Result<Self> {
        let comparison = |call: Call<'_>| {
            let numbers: Vec<f64> = call.arguments.iter().filter_map(|text| text.parse().ok()).collect();
            let measure = match (call.name, &numbers[..]) {
                ("NetworkErrorRatio", []) => Measure::NetworkErrors,
                ("ResponseCodeRatio", &[from, to, all_from, all_to]) => {
                    Measure::StatusRatio(from..to, all_from..all_to)
                }
                ("LatencyAtQuantileMS", &[percent]) => Measure::LatencyPercentile(percent),
                _ => return Err(call.unknown()),
            };
            let (operator, limit) =
                call.comparison.ok_or_else(|| format!("{} must be compared with a number", call.name))?;
            Ok(Expression::Call((measure, operator, limit)))
        };
        let text: String = options.required("expression")?;
        Ok(Self {
            condition: Expression::parse(&text, &comparison).map_err(|error| options.invalid("expression", error))?,
            check_period: options.duration("checkperiod")?.unwrap_or(Duration::from_millis(100)),
            fallback: options.duration("fallbackduration")?.unwrap_or(Duration::from_secs(10)),
            recovery: options.duration("recoveryduration")?.unwrap_or(Duration::from_secs(10)),
            refusal: options.get("responsecode")?.unwrap_or(StatusCode::SERVICE_UNAVAILABLE),
        })
    }

    /// Whether a request may pass. `chance` is a random number from 0 to 1, which selects requests during the recovery.
    pub fn admits(&self, circuit: &Circuit, now: Duration, chance: f64) -> bool {
        circuit.opened_at.is_none_or(|opened| now >= opened + self.fallback + self.recovery.mul_f64(chance))
    }

    pub fn record(&self, circuit: &mut Circuit, sample: Sample) {
        let now = sample.at;
        let samples = &mut circuit.samples;
        while samples.len() >= MAX_SAMPLES || samples.front().is_some_and(|oldest| oldest.at + WINDOW < now) {
            samples.pop_front();
        }
        samples.push_back(sample);
        if now < circuit.next_check {
            return;
        }
        circuit.next_check = now + self.check_period;
        let trips = self.condition.holds(&|(measure, operator, limit)| {
            let operators = match measure.of(samples).total_cmp(limit) {
                std::cmp::Ordering::Less => ["<", "<=", "!="],
                std::cmp::Ordering::Equal => ["<=", "==", ">="],
                std::cmp::Ordering::Greater => [">", ">=", "!="],
            };
            operators.contains(operator)
        });
        if trips {
            *circuit = Circuit { opened_at: Some(now), next_check: now + self.fallback, ..Circuit::default() };
        }
    }
}

impl Measure {
    /// Computes the measure. `samples` must not be empty.
    fn of(&self, samples: &VecDeque<Sample>) -> f64 {
        let count = |range: &Range<f64>| {
            samples.iter().filter(|sample| range.contains(&f64::from(sample.status))).count() as f64
        };
        match self {
            Self::NetworkErrors => {
                let errors = samples.iter().filter(|sample| matches!(sample.status, 502 | 504)).count();
                errors as f64 / samples.len() as f64
            }
            Self::StatusRatio(_, all) if count(all) == 0.0 => 0.0,
            Self::StatusRatio(some, all) => count(some) / count(all),
            Self::LatencyPercentile(percent) => {
                let mut latencies: Vec<Duration> = samples.iter().map(|sample| sample.latency).collect();
                let rank = ((samples.len() as f64 * percent / 100.0) as usize).min(samples.len() - 1);
                latencies.select_nth_unstable(rank).1.as_secs_f64() * 1000.0
            }
        }
    }
}
