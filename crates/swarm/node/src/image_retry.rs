//! Repeats work on an image while its registry or another node is only slow or busy.

use std::time::Duration;

use futures_util::future::BoxFuture;
use skep_image::ImageError;
use tokio::time::{Instant, sleep};

/// Time for which a node keeps trying before a task or a deploy fails for its image.
pub(crate) const PULL_PATIENCE: Duration = Duration::from_mins(2);
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// Returns the first result that is not [`ImageError::Unavailable`], or the last one that began within `patience`.
pub(crate) async fn patiently<'a, T>(
    patience: Duration,
    attempt: impl Fn() -> BoxFuture<'a, Result<T, ImageError>>,
) -> Result<T, ImageError> {
    let (deadline, mut pause) = (Instant::now() + patience, FIRST_PAUSE);
    loop {
        match attempt().await {
            Err(ImageError::Unavailable(reason)) if Instant::now() + pause < deadline => {
                tracing::info!(reason, "an image is unavailable for now: trying again");
            }
            result => return result,
        }
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// Returns the result, and the seconds until it came, of work that gives `error` for the first `outage`.
    async fn during(outage: Duration, error: fn(String) -> ImageError) -> (bool, u64) {
        let began = Instant::now();
        let attempt =
            || async move { if began.elapsed() < outage { Err(error(String::new())) } else { Ok(()) } }.boxed();
        (patiently(PULL_PATIENCE, attempt).await.is_ok(), began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_waited_out_and_a_verdict_is_not() {
        assert_eq!(during(Duration::from_secs(20), ImageError::Unavailable).await, (true, 30));
        assert_eq!(during(Duration::MAX, ImageError::Unavailable).await, (false, 105));
        assert_eq!(during(Duration::MAX, ImageError::NotFound).await, (false, 0));
    }
}
