//! Which failures of a request are temporary, and how long to wait before the next try.

use std::time::{Duration, SystemTime};

use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{RequestBuilder, Response};
use skep_boxed::boxed;
use tokio::time::Instant;

/// The usual number of tries. Their pauses add up to about four seconds.
pub const ATTEMPTS: u32 = 5;
pub const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// Time for which a command that somebody waits for asks a busy server again.
pub const PATIENCE: Duration = Duration::from_secs(30);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);
/// Longest pause that a server may ask for. After a longer one its refusal is the result.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

/// Whether a server that has answered with this status may do better later. Such an answer never means that a thing
/// does not exist.
pub fn is_temporary(status: u16) -> bool {
    matches!(status, 408 | 429 | 500 | 502..=504 | 506..)
}

/// Returns the pause that a server asks for, in seconds or by a date.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok();
    text.parse().ok().map(|seconds: u32| Duration::from_secs(seconds.into())).or_else(until_date)
}

/// The tries that one request has left.
pub struct Retries {
    left: u32,
    pause: Duration,
}

impl Retries {
    pub fn new(attempts: u32) -> Self {
        Self { left: attempts.saturating_sub(1), pause: FIRST_PAUSE }
    }

    /// Returns the pause before the next try, or `None` if this outcome is the result.
    pub fn pause_after(&mut self, outcome: &reqwest::Result<Response>) -> Option<Duration> {
        let asked = match outcome {
            Ok(response) if is_temporary(response.status().as_u16()) => retry_after(response.headers()),
            // A connection that has just failed will not work at once, and somebody may be waiting.
            Err(error) if !error.is_connect() && !error.is_timeout() => None,
            Ok(_) | Err(_) => return None,
        };
        self.left = self.left.checked_sub(1)?;
        let usual = self.pause;
        self.pause *= 2;
        Some(asked.unwrap_or(usual)).filter(|pause| *pause <= MAX_RETRY_AFTER)
    }
}

/// Sends a request that is safe to repeat, and repeats it after temporary failures.
#[boxed]
pub async fn send(request: RequestBuilder) -> reqwest::Result<Response> {
    let mut retries = Retries::new(ATTEMPTS);
    // A body that is a stream can be sent only once.
    while let Some(copy) = request.try_clone() {
        let outcome = copy.send().await;
        let Some(pause) = retries.pause_after(&outcome) else { return outcome };
        tokio::time::sleep(pause).await;
    }
    request.send().await
}

/// The pauses between the tries of work that waits for the end of an outage.
pub fn patient_pauses() -> impl Iterator<Item = Duration> {
    std::iter::successors(Some(Duration::from_secs(1)), |pause| Some(LONGEST_PAUSE.min(*pause * 2)))
}

/// Repeats work of several requests while its failure `is_temporary`. Returns the first other result, or the last one
/// that began within `patience` of the first failure. So a try that hangs until its time-out is repeated, too.
pub async fn patiently<T, E, Attempt: Future<Output = Result<T, E>>>(
    patience: Duration,
    is_temporary: fn(&E) -> bool,
    attempt: impl Fn() -> Attempt,
) -> Result<T, E> {
    let (mut first_failure, mut pauses) = (None, patient_pauses());
    loop {
        let pause = pauses.next().unwrap_or(LONGEST_PAUSE);
        match attempt().await {
            Err(error) if is_temporary(&error) => {
                if first_failure.get_or_insert_with(Instant::now).elapsed() + pause >= patience {
                    return Err(error);
                }
            }
            result => return result,
        }
        tokio::time::sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses(status: u16, retry_after: &str) -> Vec<u128> {
        let response = || http::Response::builder().status(status).header(RETRY_AFTER, retry_after).body("").unwrap();
        let mut retries = Retries::new(ATTEMPTS);
        std::iter::from_fn(|| retries.pause_after(&Ok(response().into()))).map(|pause| pause.as_millis()).collect()
    }

    /// Returns the result, and the seconds until it came, of work that fails for the first `outage`.
    async fn during(outage: Duration, is_temporary: bool) -> (bool, u64) {
        let began = Instant::now();
        let attempt = || async move { if began.elapsed() < outage { Err(is_temporary) } else { Ok(()) } };
        (patiently(PATIENCE, |error| *error, attempt).await.is_ok(), began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_waited_out_and_a_verdict_is_not() {
        assert_eq!(during(Duration::from_secs(10), true).await, (true, 15));
        assert_eq!(during(Duration::MAX, true).await, (false, 23));
        assert_eq!(during(Duration::MAX, false).await, (false, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_try_that_hangs_for_longer_than_the_patience_is_repeated_once() {
        let tries = std::cell::Cell::new(0);
        let hang = || async {
            tries.set(tries.get() + 1);
            tokio::time::timeout(2 * PATIENCE, std::future::pending::<()>()).await
        };
        patiently(PATIENCE, |_| true, hang).await.unwrap_err();
        assert_eq!(tries.get(), 2);
    }

    #[test]
    fn only_temporary_refusals_are_repeated_and_the_server_may_choose_the_pause() {
        assert_eq!(pauses(503, ""), [250, 500, 1000, 2000]);
        assert_eq!(pauses(429, "3"), [3000; 4]);
        assert!(pauses(429, "3600").is_empty());
        assert!(pauses(404, "").is_empty());
    }
}
