//! Leases: deadlines after which the supervisor kills a container, unless the daemon has extended the deadline. So such
//! a container also stops if its daemon has died or hangs.

use std::time::Instant;

use skep_os::clock::since_boot_ms;

use super::Server;
use crate::supervisor::protocol::Launch;
use crate::sys;

impl Server {
    /// A lease never gets shorter, so a delayed request does no harm.
    pub(super) fn lease(&mut self, id: String, until_ms: u64) {
        let lease = self.leases.entry(id).or_default();
        *lease = (*lease).max(until_ms);
    }

    pub(super) fn check_lease(&self, launch: &Launch) -> std::io::Result<()> {
        match self.leases.get(&launch.id) {
            Some(until) if *until <= since_boot_ms() => {
                Err(std::io::Error::other("this host has not been in touch with a manager for too long"))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn leased(&self) -> impl Iterator<Item = (u64, i32)> {
        self.leases.iter().filter_map(|(id, until)| {
            let process = self.processes.get(&(id.clone(), String::new()))?;
            process.exit.is_none().then_some((*until, process.pid))
        })
    }

    pub(super) fn end_leases(&self) {
        if self.leases.is_empty() {
            return;
        }
        let now = since_boot_ms();
        for (_, pid) in self.leased().filter(|(until, _)| *until <= now) {
            // Not reaped yet, so the number still means this process. It is the first of its pid namespace: all others
            // end with it.
            let _ = sys::process::kill(pid, libc::SIGKILL);
        }
    }

    /// Time to wait for events: until the next lease or freeze ends, or the next check whether the supervisor is still
    /// needed.
    pub(super) fn poll_timeout(&self) -> Option<rustix::event::Timespec> {
        const IDLE_CHECK_MS: u64 = 1000;
        const RETRY_MS: u64 = 20;
        // The timeout of poll stands still while the host sleeps, but a lease does not.
        const LEASE_CHECK_MS: u64 = 250;
        let idle = self.idle_since.map(|_| IDLE_CHECK_MS);
        let now = if self.leases.is_empty() { 0 } else { since_boot_ms() };
        // A killed process is checked again until it is reaped.
        let lease = self.leased().map(|(until, _)| until.saturating_sub(now).clamp(RETRY_MS, LEASE_CHECK_MS)).min();
        let freeze =
            self.freezes.first_deadline().map(|until| until.saturating_sub(since_boot_ms()).min(LEASE_CHECK_MS));
        let pending_hello = self.pending_hello.map(|(_, until)| until.saturating_duration_since(Instant::now()));
        let pending_hello = pending_hello.map(|left| u64::try_from(left.as_millis()).unwrap_or(u64::MAX).max(RETRY_MS));
        let wait = idle.into_iter().chain(lease).chain(freeze).chain(pending_hello).min()?;
        let seconds = wait / 1000;
        let millis = wait % 1000;
        Some(rustix::event::Timespec {
            tv_sec: i64::try_from(seconds).unwrap_or(i64::MAX),
            tv_nsec: i64::try_from(millis * 1_000_000).unwrap_or(0),
        })
    }
}
