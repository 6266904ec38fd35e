//! Tells the user when a connection broke because a process of skep crashed on the host.
//!
//! Many commands repeat a request whose answer was lost. If that request crashes the daemon, each repetition crashes
//! the daemon again, so the user must be told.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use skep_model::nodes::crash::CrashReport;
use skep_os::locked;

/// Time limit for `GET /skep/crashes`. It includes the daemon's restart, during which systemd's socket holds the
/// connection.
pub(crate) const ANSWER_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
#[error("skep has crashed twice on the host during this command, so the request is not sent again")]
pub(crate) struct CrashLoop;

#[derive(Debug, thiserror::Error)]
#[error("the connection to the daemon was lost")]
pub(crate) struct Lost;

/// For a daemon that has not come back, and so cannot say why it went.
pub(crate) const ASK_THE_DOCTOR: &str = "`skep doctor` on the daemon's host says whether it has crashed.";

/// Returns the report of a crash of this host's daemon within the last hour, if the user may read its record.
#[cfg(target_os = "linux")]
pub(crate) fn local_crash() -> Option<String> {
    let crashes = skep_os::crashes::list(std::path::Path::new(skep_os::crashes::DEFAULT_EXEC_ROOT));
    let crash = crashes.into_iter().rfind(|crash| crash.process == "daemon")?;
    let age = skep_os::clock::now().since(crash.at);
    (age < Duration::from_hours(1))
        .then(|| format!("{crash} {} ago. {}.", skep_model::time::in_words(age), crash.advice()))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn local_crash() -> Option<String> {
    None
}

/// The broken connections of one command.
#[derive(Default)]
pub(crate) struct Losses(Mutex<State>);

#[derive(Default)]
struct State {
    /// Start of the first request whose loss the daemon has not been asked about.
    unexplained_since: Option<Instant>,
    reported: BTreeSet<(String, String)>,
    /// Number of reported crashes that were not kills from outside.
    faults: usize,
}

impl Losses {
    pub(crate) fn note(&self, request_began: Instant) {
        locked(&self.0).unexplained_since.get_or_insert(request_began);
    }

    pub(crate) fn is_unexplained(&self) -> bool {
        locked(&self.0).unexplained_since.is_some()
    }

    /// Takes the host's list of crashes, and returns the sentences about those that the user has yet to hear of.
    pub(crate) fn explain(&self, crashes: Vec<CrashReport>) -> Vec<String> {
        let mut state = locked(&self.0);
        let Some(since) = state.unexplained_since.take() else { return Vec::new() };
        // The host counts whole seconds.
        let oldest = since.elapsed().as_secs() + 2;
        let mut sentences = Vec::new();
        for crash in crashes.into_iter().filter(|crash| crash.seconds_ago <= oldest) {
            if state.reported.insert((crash.time, crash.text.clone())) {
                state.faults += usize::from(!crash.signal.is_empty());
                sentences.push(crash.text);
            }
        }
        sentences
    }

    pub(crate) fn is_crash_loop(&self) -> bool {
        locked(&self.0).faults > 1
    }
}

/// Whether the connection broke. The proxy answers 502 if its own connection to the daemon does.
pub(crate) fn is_loss(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(skep_client::Error::NoAnswer(_)) => true,
        Some(skep_client::Error::Refused { status, .. }) => *status == StatusCode::BAD_GATEWAY,
        Some(_) => false,
        None => error.is::<hyper::Error>(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn crash(text: &str, signal: &str, seconds_ago: u64) -> CrashReport {
        CrashReport { time: String::new(), seconds_ago, signal: signal.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn each_crash_during_the_command_is_reported_once_and_the_second_fault_is_a_loop() {
        let losses = Losses::default();
        let mut crashes =
            vec![crash("yesterday", "SIGSEGV", 86_400), crash("first", "SIGFPE", 1), crash("kill", "", 0)];
        losses.note(Instant::now());
        assert_eq!(losses.explain(crashes.clone()), ["first", "kill"]);
        assert!(!losses.is_unexplained() && !losses.is_crash_loop());

        crashes.push(crash("second", "SIGFPE", 0));
        losses.note(Instant::now());
        assert_eq!(losses.explain(crashes), ["second"]);
        assert!(losses.is_crash_loop());
    }
}
