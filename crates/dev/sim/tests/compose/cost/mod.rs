//! Tries the limits on the size of inputs at their values: ten times the input may cost at most fifteen times as much.
//!
//! The work is counted in allocations, which no clock and no busy machine changes. A loop that allocates nothing is not
//! seen here; `cargo xtask bench` has the times.

mod files;
mod kubernetes;
mod stacks;

use serde_json::{Map, Value};

const MAX_GROWTH: f64 = 15.0;

/// Returns how many times the work grows from a tenth of the limit to the limit. Making the input does not count.
fn growth_of<T>(limit: usize, input: impl Fn(usize) -> T, work: impl Fn(T)) -> f64 {
    let [small, large] = [limit.div_ceil(10), limit].map(|size| {
        let input = input(size);
        allocation_counter::measure(|| work(input)).count_total as f64
    });
    large / small
}

#[track_caller]
fn assert_linear<T>(limit: usize, input: impl Fn(usize) -> T, work: impl Fn(T)) {
    let growth = growth_of(limit, input, work);
    assert!(growth <= MAX_GROWTH, "{growth:.1}");
}

fn named(prefix: &str, count: usize, value: impl Fn(usize) -> Value) -> Map<String, Value> {
    (0..count).map(|number| (format!("{prefix}{number}"), value(number))).collect()
}

fn list(count: usize, item: impl Fn(usize) -> Value) -> Value {
    (0..count).map(item).collect()
}
