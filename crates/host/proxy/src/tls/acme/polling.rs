//! Polls an ACME server until it has processed a certificate order.
//!
//! The ACME library's own polling is not used, because it gives up at the first error, or when `Retry-After` is beyond
//! its deadline. ZeroSSL sends such responses even for orders that later succeed, and may take many minutes.

use std::time::Duration;

use instant_acme::{Order, OrderStatus};

use crate::Error;

/// Time limit for the server's look at the challenges.
pub(super) const VALIDATION_PATIENCE: Duration = Duration::from_mins(10);
/// Time limit for the certificate, once the names are proved. A new order would wait in the same queue.
pub(super) const ISSUANCE_PATIENCE: Duration = Duration::from_hours(1);
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Number of failed requests in a row that end the wait.
const MAX_FAILURES: u32 = 5;

/// Returns growing pauses that add up to `patience`.
pub(super) fn pauses(patience: Duration) -> impl Iterator<Item = Duration> {
    let all = std::iter::successors(Some(FIRST_PAUSE), |last| Some(LONGEST_PAUSE.min(last.mul_f32(1.5))));
    all.scan(Duration::ZERO, move |waited, pause| {
        (std::mem::replace(waited, *waited + pause) < patience).then_some(pause)
    })
}

/// Waits until the order has the status `wanted`, or has failed.
pub(super) async fn poll(order: &mut Order, wanted: OrderStatus, patience: Duration) -> Result<(), Error> {
    let mut failures = 0;
    for pause in pauses(patience) {
        tokio::time::sleep(pause).await;
        match order.refresh().await.map_err(Error::from) {
            Ok(state) if let Some(problem) = &state.error => {
                return Err(instant_acme::Error::Api(problem.clone()).into());
            }
            Ok(state) if state.status == wanted => return Ok(()),
            Ok(state) if state.status == OrderStatus::Invalid => return Err(Error::OrderRefused),
            Ok(_) => failures = 0,
            // The server has asked for a pause, which the next order obeys.
            Err(Error::Throttled(throttled)) if throttled.retry_after.is_some_and(|asked| asked > pause) => {
                return Err(Error::Throttled(throttled));
            }
            Err(error) => {
                failures += 1;
                if failures == MAX_FAILURES {
                    return Err(error);
                }
            }
        }
    }
    Err(Error::OrderUnfinished(skep_model::time::in_words(patience)))
}
