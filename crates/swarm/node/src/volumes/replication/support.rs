//! Tells the leader whether this host can keep copies of replicated volumes, and at which address.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use skep_drbd::support::{is_in_first_network, lacking_software, watch_software};
use skep_model::data::volume::replication::DrbdSupport;
use skep_os::blocking;
use tokio::net::unix::pipe;
use tokio::sync::watch;
use tokio::time::sleep;

use super::report::Report;
use crate::address::is_own;
use crate::member::Member;

/// A package gets this long to install the rest of its files.
const SETTLING_TIME: Duration = Duration::from_secs(1);
/// Period while the host lacks only its address, which a VPN may bring later, or while no folder can be watched.
const PERIOD: Duration = Duration::from_secs(30);

pub(super) async fn follow(member: Arc<Member>, report: watch::Sender<Report>) {
    let mut assignments = member.assignments();
    loop {
        let (watcher, lack) = blocking(|| (watch_software(), lacking_software())).await;
        // The file becomes readable as a pipe does.
        let watcher = watcher.and_then(pipe::Receiver::from_owned_fd_unchecked);
        let software_changed = async {
            match &watcher {
                Ok(watcher) => _ = watcher.readable().await,
                Err(_) => sleep(PERIOD).await,
            }
            sleep(SETTLING_TIME).await;
        };
        let follow_address = async {
            loop {
                let address = member.advertised_address();
                let support = lack.clone().map(DrbdSupport::Lacking).or_else(|| address.map(support_at));
                report.send_modify(|report| (report.support, report.has_checked_support) = (support, true));
                if lack.is_some() {
                    std::future::pending::<()>().await;
                }
                let address_changed =
                    async { while member.advertised_address() == address && assignments.changed().await.is_ok() {} };
                tokio::select! {
                    () = address_changed => {}
                    () = sleep(PERIOD), if address.is_some_and(|address| !is_own(address)) => {}
                }
            }
        };
        tokio::select! {
            () = software_changed => {}
            _ = follow_address => {}
        }
    }
}

fn support_at(address: IpAddr) -> DrbdSupport {
    match address {
        IpAddr::V4(own) if is_own(address) && is_in_first_network() => DrbdSupport::Ready { address: own },
        IpAddr::V4(_) if is_own(address) => DrbdSupport::Lacking(
            "runs skep in a network namespace, as in a lab or a container, where DRBD does not work; run it on a host \
             or in a VM"
                .to_owned(),
        ),
        _ => DrbdSupport::Lacking(format!(
            "advertises {address}, which is no IPv4 address of its own interfaces, and DRBD does not pass NAT; join it \
             with `--advertise-addr` on a private network or a VPN"
        )),
    }
}
