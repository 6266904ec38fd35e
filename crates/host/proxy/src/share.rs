//! Limits how many of the proxy's connections one client may hold, so that no client can lock the others out.
//!
//! A client gets another connection only while it holds fewer connections than are still free. So one client can take
//! at most half of all connections, and a second client at most half of the rest. A client with few connections still
//! finds room.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Mutex;

use skep_os::locked;
use tokio::sync::OwnedSemaphorePermit;

use crate::error::ConnectionError;

/// Number of open connections, by client.
static OPEN: Mutex<BTreeMap<IpAddr, usize>> = Mutex::new(BTreeMap::new());

/// A connection's place in the host's limit and in its client's share. Dropping it frees both.
pub(crate) struct Share {
    slot: OwnedSemaphorePermit,
    client: IpAddr,
}

impl Share {
    pub(crate) fn claim(slot: OwnedSemaphorePermit, address: IpAddr) -> Result<Self, ConnectionError> {
        Ok(Self { client: count(&slot, address)?, slot })
    }

    /// Counts the connection for the client that a load balancer's PROXY header names.
    pub(crate) fn pass_to(&mut self, address: IpAddr) -> Result<(), ConnectionError> {
        let client = count(&self.slot, address)?;
        release(std::mem::replace(&mut self.client, client));
        Ok(())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        release(self.client);
    }
}

/// Counts a connection, and returns the key of its client. An IPv6 client has a whole /64.
fn count(slot: &OwnedSemaphorePermit, address: IpAddr) -> Result<IpAddr, ConnectionError> {
    let client = match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        other @ IpAddr::V4(_) => other,
    };
    let mut open = locked(&OPEN);
    let held = open.entry(client).or_default();
    if *held > slot.semaphore().available_permits() {
        return Err(ConnectionError::ShareUsed);
    }
    *held += 1;
    Ok(client)
}

fn release(client: IpAddr) {
    let mut open = locked(&OPEN);
    match open.get_mut(&client) {
        Some(held) if *held > 1 => *held -= 1,
        _ => drop(open.remove(&client)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn a_client_takes_half_of_the_connections_that_others_leave() {
        let slots = Arc::new(Semaphore::new(100));
        let claim = |address: &str| Share::claim(slots.clone().try_acquire_owned().ok()?, address.parse().ok()?).ok();
        let mut first: Vec<_> = (0..100).filter_map(|_| claim("192.0.2.1")).collect();
        let second: Vec<_> = (0..100).filter_map(|host| claim(&format!("2001:db8::{host}"))).collect();
        assert_eq!((first.len(), second.len()), (50, 25));

        // Behind a load balancer, each connection counts for its own client.
        for (share, host) in first.iter_mut().zip(0..) {
            share.pass_to([198, 51, 100, host].into()).unwrap();
        }
        assert!(claim("192.0.2.1").is_some());
        drop((first, second));
        assert_eq!(Vec::from_iter((0..100).filter_map(|_| claim("2001:db8::1"))).len(), 50);
    }
}
