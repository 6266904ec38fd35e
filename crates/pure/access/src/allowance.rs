//! A rate limit on the audit log for callers who are not admins. The log drops its oldest file when it is full, so a
//! flood of requests could erase earlier entries.
//!
//! Requests beyond the limit are refused. If only their log lines were dropped, a caller could act without a record.

use std::collections::BTreeMap;
use std::time::Duration;

/// A caller may write this much at once.
const BURST_BYTES: u32 = 2 << 20;
/// After the burst, a caller gets 100 bytes a second, and needs more than three days to push out the log's 32 MiB.
const TIME_PER_BYTE: Duration = Duration::from_millis(10);
/// Estimated size of a request's lines without the text that the caller chose.
const FIXED_BYTES: u32 = 400;

#[derive(Default)]
pub struct AuditAllowance {
    /// Time at which each caller's whole burst is available again.
    refilled_at: BTreeMap<String, Duration>,
}

impl AuditAllowance {
    /// Counts a request whose line has `text_bytes` of variable text. `now` is on a monotonic clock.
    ///
    /// # Errors
    ///
    /// Returns the time after which the request would be within the limit. A refused request does not count.
    pub fn spend(&mut self, caller: &str, text_bytes: usize, now: Duration) -> Result<(), Duration> {
        self.refilled_at.retain(|_, at| *at > now);
        let bytes = u32::try_from(text_bytes).unwrap_or(u32::MAX).saturating_add(FIXED_BYTES);
        let refilled_at = self.refilled_at.get(caller).copied().unwrap_or(now) + TIME_PER_BYTE * bytes;
        let wait = refilled_at.saturating_sub(now + TIME_PER_BYTE * BURST_BYTES);
        if !wait.is_zero() {
            return Err(wait);
        }
        self.refilled_at.insert(caller.to_owned(), refilled_at);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_requests_leaves_three_days_of_the_log_and_hinders_nobody_else() {
        let mut allowance = AuditAllowance::default();
        let three_days = 3 * 24 * 3600;
        let attempts = (0..three_days).flat_map(|second| [Duration::from_secs(second); 2]);
        let admitted = attempts.filter(|now| allowance.spend("token ci", 2600, *now).is_ok()).count();
        assert!((8000..(32 << 20) / 3000).contains(&admitted), "{admitted}");
        let now = Duration::from_secs(three_days - 1);
        let wait = allowance.spend("token ci", 2600, now).unwrap_err();
        assert_eq!(allowance.spend("account ada", 2600, now), Ok(()));
        assert_eq!(allowance.spend("token ci", 2600, now + wait), Ok(()));
    }
}
