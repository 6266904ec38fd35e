//! Tests that skep's work grows about linearly with the size of an input, up to the input's size limit. Ten times the
//! input may take at most fifteen times the work.
//!
//! The work is counted in allocations, or in allocated bytes for a limit in bytes. Unlike a time, these counts do not
//! depend on how busy the machine is. A loop that allocates nothing is not seen here; `cargo xtask bench` has the
//! times.

mod files;
mod kubernetes;
mod requests;
mod routes;
mod stacks;

use allocation_counter::AllocationInfo;
use serde_json::{Map, Value};

const MAX_GROWTH: f64 = 15.0;

/// Measures the work at a tenth of the limit and at the limit. Making the input does not count.
fn measure<T>(limit: usize, input: impl Fn(usize) -> T, work: impl Fn(T)) -> [AllocationInfo; 2] {
    [limit.div_ceil(10), limit].map(|size| {
        let input = input(size);
        allocation_counter::measure(|| work(input))
    })
}

/// Returns how many times the work grows from a tenth of the limit to the limit.
fn growth_of<T>(limit: usize, input: impl Fn(usize) -> T, work: impl Fn(T)) -> f64 {
    let [small, large] = measure(limit, input, work);
    large.count_total as f64 / small.count_total as f64
}

#[track_caller]
fn assert_linear<T>(limit: usize, input: impl Fn(usize) -> T, work: impl Fn(T)) {
    let growth = growth_of(limit, input, work);
    assert!(growth <= MAX_GROWTH, "{growth:.1}");
}

#[track_caller]
fn assert_linear_in_bytes<T>(limit: usize, input: impl Fn(usize) -> T, work: impl Fn(T)) {
    let [small, large] = measure(limit, input, work);
    let growth = large.bytes_total as f64 / small.bytes_total as f64;
    assert!(growth <= MAX_GROWTH, "{growth:.1}");
}

fn named(prefix: &str, count: usize, value: impl Fn(usize) -> Value) -> Map<String, Value> {
    (0..count).map(|number| (format!("{prefix}{number}"), value(number))).collect()
}

fn list(count: usize, item: impl Fn(usize) -> Value) -> Value {
    (0..count).map(item).collect()
}

/// Returns the text of JSON objects inside each other.
fn nested(levels: usize) -> String {
    r#"{"a":"#.repeat(levels) + "1" + &"}".repeat(levels)
}
