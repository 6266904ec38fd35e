//! An in-memory time series store for usage metrics, with a bounded size.
//!
//! Each series has the last hour in steps of 30 seconds, the last day in steps of 5 minutes, and the last 30 days in
//! steps of an hour. Times are seconds since 1970.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use serde::{Deserialize, Serialize};
use skep_model::clock::DOUBT;
use skep_model::monitoring::usage::Usage;
use skep_model::services::task::Task;

const HOUR: Tier = Tier { step: 30, points: 120 };
const DAY: Tier = Tier { step: 300, points: 288 };
const MONTH: Tier = Tier { step: 3600, points: 720 };
/// The month of a series has 10 KiB, so this is 10 MiB.
const MAX_MONTHS: usize = 1000;
/// A series has 5.6 KiB, so this is 14 MiB.
const MAX_SERIES: usize = 2500;
/// A longer time since the last sample, in seconds, may be a jump of the clock.
const LONGEST_USUAL_GAP: u64 = 2 * 86_400;
/// A value is stored as its logarithm in 16 bits: from 0.0001 to 10¹⁵, with an error of 0.04%.
const CODES_PER_DOUBLING: f64 = 1024.0;
const SMALLEST: f64 = 1e-4;
const POINT_BYTES: usize = 2 * Usage::FIELDS;
const GAP: [u8; POINT_BYTES] = [u8::MAX; POINT_BYTES];

#[derive(Clone, Copy)]
struct Tier {
    step: u64,
    points: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span {
    Hour,
    Day,
    Month,
}

/// The rings of each series, by name.
#[derive(Default)]
pub struct History {
    /// The last hour and the last day.
    recent: BTreeMap<String, [Ring; 2]>,
    months: BTreeMap<String, Ring>,
    /// Time of the newest point in `months`.
    last_sample: Option<u64>,
    /// Time of the first sample after a jump of the clock.
    doubted_since: Option<u64>,
}

/// Response of `GET /skep/usage`.
#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Chart {
    pub start: u64,
    pub step: u64,
    /// Means; `None` where there was no sample.
    pub points: Vec<Option<Usage>>,
}

/// The name of a task's series. Tasks that replace each other share it, and it starts with the service's id. A node's
/// series has the node's id.
pub fn series_of(task: &Task) -> String {
    format!("{}.{}", task.service_id, task.slot_name().rsplit('.').next().unwrap_or_default())
}

impl History {
    /// Records the usage during a time. If the history is full, a new series replaces the one that ended first, and is
    /// dropped if none has ended.
    pub fn record(&mut self, series: &str, during: RangeInclusive<u64>, usage: Usage) {
        if make_room(&mut self.recent, series, MAX_SERIES, |[hour, _]| hour.newest + 4, during.start() / HOUR.step) {
            let rings = self.recent.entry(series.to_owned()).or_insert_with(|| [HOUR, DAY].map(Ring::new));
            rings.iter_mut().zip([HOUR, DAY]).for_each(|(ring, tier)| ring.record(tier, &during, usage));
        }
        if !self.trusts(*during.end()) {
            return;
        }
        self.last_sample = Some(*during.end());
        if make_room(&mut self.months, series, MAX_MONTHS, |month| month.newest + 1, during.start() / MONTH.step) {
            self.months.entry(series.to_owned()).or_insert_with(|| Ring::new(MONTH)).record(MONTH, &during, usage);
        }
    }

    /// True if the 30-day rings may advance to `now`. After a jump of the clock they take no samples for [`DOUBT`], so
    /// that a wrong clock does not empty them.
    fn trusts(&mut self, now: u64) -> bool {
        if self.last_sample.is_none_or(|last| now.abs_diff(last) <= LONGEST_USUAL_GAP) {
            self.doubted_since = None;
            return true;
        }
        self.doubted_since.take_if(|since| now.abs_diff(*since) > LONGEST_USUAL_GAP);
        now.saturating_sub(*self.doubted_since.get_or_insert(now)) >= DOUBT.as_secs()
    }

    /// Drops the rings whose points are all too old, or from a clock that was ahead.
    pub fn expire(&mut self, now: u64) {
        self.recent.retain(|_, [_, day]| day.newest + DAY.points > now / DAY.step);
        if self.trusts(now) {
            let present = now / MONTH.step;
            let kept = (present + 1).saturating_sub(MONTH.points)..=present + LONGEST_USUAL_GAP / MONTH.step;
            self.months.retain(|_, month| kept.contains(&month.newest));
        }
    }

    /// Returns the sum of the series `name` and all series `name.*`.
    pub fn chart(&self, name: &str, span: Span, now: u64) -> Chart {
        let fits = |own: &str| own.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        let recent = self.recent.iter().filter(|(own, _)| fits(own));
        let (Tier { step, points }, rings): (Tier, Vec<&Ring>) = match span {
            Span::Hour => (HOUR, recent.map(|(_, [hour, _])| hour).collect()),
            Span::Day => (DAY, recent.map(|(_, [_, day])| day).collect()),
            Span::Month => (MONTH, self.months.iter().filter(|(own, _)| fits(own)).map(|(_, month)| month).collect()),
        };
        let first = (now / step).saturating_sub(points - 1);
        let sum = |index| rings.iter().filter_map(|ring| ring.get(index)).reduce(|a, b| a.zip(b, |a, b| a + b));
        Chart { start: first * step, step, points: (first..=now / step).map(sum).collect() }
    }

    /// Returns the means of the series `name` and all series `name.*` during a time, each with its seconds. Every
    /// moment comes from the ring with the shortest step that has it.
    pub(crate) fn points(&self, name: &str, during: Range<u64>) -> impl Iterator<Item = (u64, Usage)> {
        let named = self.recent.range(name.to_owned()..format!("{name}/"));
        let fitting = named.filter(move |(own, _)| own.len() == name.len() || own[name.len()..].starts_with('.'));
        fitting.flat_map(move |(own, [hour, day])| {
            let rings = [(Some(hour), HOUR), (Some(day), DAY), (self.months.get(own), MONTH)];
            let (start, mut end) = (during.start, during.end);
            rings.into_iter().filter_map(|(ring, tier)| Some((ring?, tier))).flat_map(
                move |(ring, Tier { step, .. })| {
                    let (from, to) = (start.max(ring.indexes().start() * step), end);
                    end = end.min(from);
                    (from / step..to.div_ceil(step).min(ring.newest + 1)).filter_map(move |index| {
                        let seconds = ((index + 1) * step).min(to).checked_sub((index * step).max(from))?;
                        Some((seconds, ring.get(index).filter(|_| seconds > 0)?))
                    })
                },
            )
        })
    }

    /// Returns the amounts that the rates of [`Self::points`] add up to.
    pub(crate) fn total(&self, name: &str, during: Range<u64>) -> Usage {
        let add = |sum: Usage, (seconds, mean): (u64, Usage)| sum.zip(mean, |sum, mean| sum + mean * seconds as f64);
        self.points(name, during).fold(Usage::default(), add)
    }

    /// Returns the time for which one series has samples.
    pub(crate) fn seconds(&self, name: &str, during: Range<u64>) -> u64 {
        self.points(name, during).map(|(seconds, _)| seconds).sum()
    }

    /// Returns the mean of one series; `None` if it has no sample in that time.
    pub(crate) fn mean(&self, name: &str, during: Range<u64>) -> Option<Usage> {
        let seconds = self.seconds(name, during.clone());
        (seconds > 0).then(|| Usage::from_array(self.total(name, during).to_array().map(|sum| sum / seconds as f64)))
    }

    /// Returns two values of MessagePack in a row. Release 0.2.0 writes and reads only the first.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = rmp_serde::to_vec(&self.recent).unwrap_or_default();
        bytes.extend(rmp_serde::to_vec(&self.months).unwrap_or_default());
        bytes
    }

    /// Fills the gaps from the bytes of another history. Returns `None` if they are damaged.
    pub fn merge(&mut self, mut bytes: &[u8]) -> Option<()> {
        let fits = |ring: &Ring, tier: Tier| ring.len() == tier.points && ring.newest < u32::MAX.into();
        for (name, rings) in rmp_serde::from_read::<_, BTreeMap<String, [Ring; 2]>>(&mut bytes).ok()? {
            if !fits(&rings[0], HOUR) || !fits(&rings[1], DAY) {
                return None;
            } else if let Some(own) = self.recent.get_mut(&name) {
                own.iter_mut().zip(rings).for_each(|(own, other)| own.merge(other));
            } else if self.recent.len() < MAX_SERIES {
                self.recent.insert(name, rings);
            }
        }
        if bytes.is_empty() {
            return Some(());
        }
        for (name, month) in rmp_serde::from_slice::<BTreeMap<String, Ring>>(bytes).ok()? {
            if !fits(&month, MONTH) {
                return None;
            } else if let Some(own) = self.months.get_mut(&name) {
                own.merge(month);
            } else if self.months.len() < MAX_MONTHS {
                self.months.insert(name, month);
            }
        }
        self.last_sample = self.months.values().map(|month| month.newest * MONTH.step).max();
        Some(())
    }
}

/// Returns whether there is room for the series. `end` gives the index after which a series counts as ended.
fn make_room<T>(all: &mut BTreeMap<String, T>, series: &str, limit: usize, end: fn(&T) -> u64, present: u64) -> bool {
    if all.len() < limit || all.contains_key(series) {
        return true;
    }
    let first = all.iter().filter(|(_, rings)| end(rings) < present).min_by_key(|(_, rings)| end(rings));
    first.map(|(name, _)| name.clone()).and_then(|name| all.remove(&name)).is_some()
}

/// The last points of a series. The index of a point is its time divided by the step.
#[derive(Serialize, Deserialize)]
struct Ring {
    newest: u64,
    /// Seconds of which the newest point is the mean so far.
    weight: f64,
    #[serde(with = "serde_bytes")]
    bytes: Vec<u8>,
}

impl Ring {
    fn new(tier: Tier) -> Self {
        Self { newest: 0, weight: 0.0, bytes: GAP.repeat(tier.points as usize) }
    }

    fn len(&self) -> u64 {
        (self.bytes.len() / POINT_BYTES) as u64
    }

    fn indexes(&self) -> RangeInclusive<u64> {
        self.newest.saturating_sub(self.len() - 1)..=self.newest
    }

    fn get(&self, index: u64) -> Option<Usage> {
        let point = self.bytes.as_chunks().0[(index % self.len()) as usize];
        let code = |field: usize| f64::from(u16::from_le_bytes(point.as_chunks().0[field]));
        let value = |field| ((code(field) / CODES_PER_DOUBLING).exp2() - 1.0) * SMALLEST;
        (point != GAP && self.indexes().contains(&index)).then(|| Usage::from_array(std::array::from_fn(value)))
    }

    fn put(&mut self, index: u64, usage: Option<Usage>) {
        let code = |value: f64| (((value / SMALLEST + 1.0).log2() * CODES_PER_DOUBLING).round() as u16).to_le_bytes();
        let (codes, at) = (usage.map(|it| it.to_array().map(code)), (index % self.len()) as usize * POINT_BYTES);
        self.bytes[at..at + POINT_BYTES].copy_from_slice(codes.as_ref().map_or(&GAP, |it| it.as_flattened()));
    }

    fn record(&mut self, tier: Tier, during: &RangeInclusive<u64>, usage: Usage) {
        for index in during.start() / tier.step..=during.end() / tier.step {
            let seconds = ((index + 1) * tier.step).min(*during.end()) - (index * tier.step).max(*during.start());
            self.add(index, usage, seconds.max(1) as f64);
        }
    }

    fn add(&mut self, index: u64, usage: Usage, seconds: f64) {
        if index != self.newest {
            // The clock may also have been set back.
            let passed = index.min(self.newest) + 1..=index.max(self.newest);
            passed.take(self.len() as usize).for_each(|index| self.put(index, None));
            (self.newest, self.weight) = (index, 0.0);
        }
        self.weight += seconds;
        let share = seconds / self.weight;
        self.put(
            index,
            Some(self.get(index).map_or(usage, |mean| mean.zip(usage, |old, new| old + (new - old) * share))),
        );
    }

    fn merge(&mut self, mut other: Self) {
        if other.newest > self.newest {
            std::mem::swap(self, &mut other);
        }
        self.indexes().for_each(|index| self.put(index, self.get(index).or(other.get(index))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_800_000_000;

    fn run(history: &mut History, series: &str, minutes: std::ops::Range<u64>, cpu: f64) {
        let usage = Usage { cpu, memory: 3e9, ..Usage::default() };
        minutes.map(|it| START + it * 60).for_each(|at| history.record(series, at..=at + 59, usage));
    }

    /// The day before a minute, as runs of equal points: their number, and the cores in use.
    fn day(history: &History, name: &str, minute: u64) -> String {
        let points = history.chart(name, Span::Day, START + minute * 60 - 1).points;
        let points = Vec::from_iter(points.iter().map(|it| it.map_or("-".into(), |it| format!("{:.1}", it.cpu))));
        Vec::from_iter(points.chunk_by(|a, b| a == b).map(|run| format!("{}x{}", run.len(), run[0]))).join(" ")
    }

    #[test]
    fn the_last_day_is_kept_with_its_means_and_gaps() {
        let mut history = History::default();
        run(&mut history, "web.1", 0..2001, 1.0);
        run(&mut history, "web.1", 2001..2010, 2.0);
        run(&mut history, "web.1", 2020..2030, 1.0);
        run(&mut history, "web.10", 2025..2030, 0.5);
        assert_eq!(day(&history, "web.1", 2030), "282x1.0 1x1.8 1x2.0 2x- 2x1.0");
        assert!(day(&history, "web", 2030).ends_with("2x- 1x1.0 1x1.5"));
        let memory = history.chart("web.1", Span::Hour, START + 2029 * 60).points[119].unwrap().memory;
        assert!((memory / 3e9 - 1.0).abs() < 0.0004, "{memory}");
        history.expire(START + (2030 + 1440) * 60);
        assert!(history.recent.is_empty());
    }

    #[test]
    fn a_total_counts_each_moment_once_across_the_rings() {
        let mut history = History::default();
        ["web.1", "web.2", "web-2"].into_iter().for_each(|series| run(&mut history, series, 0..3000, 1.0));
        let now = START + 3000 * 60;
        for seconds in [45, 1800, 7200, 150_000] {
            let total = history.total("web", now - seconds..now).cpu;
            assert!((total / (2 * seconds) as f64 - 1.0).abs() < 0.001, "{total} in {seconds} s");
        }
        assert_eq!(history.mean("web.1", now..now + 600), None);
    }

    #[test]
    fn a_clock_that_is_set_back_drops_only_the_future() {
        let mut history = History::default();
        run(&mut history, "a", 0..100, 1.0);
        run(&mut history, "a", 50..55, 2.0);
        assert_eq!(day(&history, "a", 55), "277x- 10x1.0 1x2.0");
    }

    #[test]
    fn a_boot_with_a_wrong_clock_leaves_the_month_as_it_was() {
        const HALF_A_YEAR: u64 = 182 * 86_400;
        let mut before = History::default();
        run(&mut before, "a", 0..600, 1.0);
        for shown in [START + HALF_A_YEAR, START - HALF_A_YEAR] {
            let mut history = History::default();
            history.merge(&before.to_bytes()).unwrap();
            history.record("a", shown..=shown + 30, Usage::default());
            history.expire(shown + 30);
            assert_eq!(history.chart("a", Span::Month, START + 36_000), before.chart("a", Span::Month, START + 36_000));
            let next_day = shown + 30 + DOUBT.as_secs();
            history.record("a", next_day..=next_day, Usage::default());
            assert!(history.chart("a", Span::Month, next_day).points[719].is_some());
        }
    }

    #[test]
    fn another_history_fills_the_gaps() {
        let (mut own, mut other) = (History::default(), History::default());
        run(&mut own, "a", 0..10, 1.0);
        run(&mut other, "a", 10..25, 2.0);
        assert_eq!(own.merge(&other.to_bytes()[..100]), None);
        own.merge(&other.to_bytes()).unwrap();
        assert_eq!(day(&own, "a", 25), "283x- 2x1.0 3x2.0");
    }

    #[test]
    fn a_full_history_replaces_only_series_that_have_ended() {
        let mut history = History::default();
        (0..MAX_SERIES).for_each(|it| run(&mut history, &it.to_string(), 0..1, 1.0));
        run(&mut history, "early", 0..1, 1.0);
        run(&mut history, "late", 10..11, 1.0);
        assert!(!history.recent.contains_key("early") && history.recent.contains_key("late"));
        assert_eq!(history.recent.len(), MAX_SERIES);
    }
}
