//! Probes whether a host is there at all. A paused or overloaded daemon answers nothing, but its kernel completes a
//! connection to an open port and refuses one to a closed port. Only a host that is off or cut off does not answer.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use nix::libc;
use skep_control::dispatch::PortProbe;
use tokio::time::{Instant, timeout};

use crate::transport::HostsNetwork;

/// Time to wait for a kernel's answer: a round trip around the world.
const SOON: Duration = Duration::from_millis(200);
const OVERSLEPT: Duration = Duration::from_millis(50);
/// Extra time in which a late answer still counts.
const LATE: Duration = Duration::from_secs(1);

/// Connects once and reports the outcome; a late answer is reported as well.
pub async fn probe_port(network: HostsNetwork, at: SocketAddr, mut report: impl AsyncFnMut(PortProbe)) {
    let at = at.to_string();
    let mut connect = std::pin::pin!(network.connect(&at));
    let begun = Instant::now();
    let answer = match timeout(SOON, &mut connect).await {
        Ok(answer) => answer,
        Err(_) => {
            // A process that wakes this late may not have seen the answer yet.
            let is_on_time = begun.elapsed() < SOON + OVERSLEPT;
            if is_on_time {
                report(PortProbe::Unanswered).await;
            }
            match timeout(LATE, connect).await {
                Ok(answer) => answer,
                Err(_) if is_on_time => return,
                Err(_) => Err(ErrorKind::TimedOut.into()),
            }
        }
    };
    report(match answer {
        Ok(_) => PortProbe::Open,
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => PortProbe::Refused,
        // This host's own shortage says nothing about the other.
        Err(error)
            if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM)) =>
        {
            return;
        }
        Err(_) => PortProbe::Unanswered,
    })
    .await;
}
