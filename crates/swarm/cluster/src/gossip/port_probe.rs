//! Probes whether a host is there at all. A paused or overloaded daemon answers nothing, but its kernel completes a
//! connection to an open port and refuses one to a closed port. Only a host that is off or cut off does not answer.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use skep_control::dispatch::PortProbe;

use crate::transport::HostsNetwork;

/// Time to wait for a kernel's answer: a round trip around the world.
const SOON: Duration = Duration::from_millis(200);
/// Extra time in which a late answer still counts.
const LATE: Duration = Duration::from_secs(1);

/// Connects once and reports the outcome; a late answer is reported as well.
pub async fn probe_port(network: HostsNetwork, at: SocketAddr, mut report: impl AsyncFnMut(PortProbe)) {
    let at = at.to_string();
    let mut connect = std::pin::pin!(network.connect(&at));
    let answer = match tokio::time::timeout(SOON, &mut connect).await {
        Ok(answer) => answer,
        Err(_) => {
            report(PortProbe::Unanswered).await;
            match tokio::time::timeout(LATE, connect).await {
                Ok(answer) => answer,
                Err(_) => return,
            }
        }
    };
    report(match answer {
        Ok(_) => PortProbe::Open,
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => PortProbe::Refused,
        Err(_) => PortProbe::Unanswered,
    })
    .await;
}
