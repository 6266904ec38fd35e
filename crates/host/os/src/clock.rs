//! The host's clocks.

#[cfg(target_os = "linux")]
use std::time::Duration;
use std::time::{SystemTime, UNIX_EPOCH};

use skep_model::Timestamp;

#[cfg(target_os = "linux")]
use crate::sys;

/// Wall clock. It jumps when somebody sets it.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}

/// Time since the host's boot, sleep included: the same for every process, and it never jumps.
#[cfg(target_os = "linux")]
pub fn since_boot() -> Duration {
    sys::read_clock(libc::CLOCK_BOOTTIME)
}

/// Time since the host's boot without sleep, as systemd expects it.
#[cfg(target_os = "linux")]
pub fn monotonic() -> Duration {
    sys::read_clock(libc::CLOCK_MONOTONIC)
}

/// Offset of the host's time zone from UTC at this moment, in seconds.
#[cfg(target_os = "linux")]
pub fn local_offset_secs(at: Timestamp) -> i32 {
    sys::local_offset_secs(at.0.div_euclid(1_000_000_000))
}
