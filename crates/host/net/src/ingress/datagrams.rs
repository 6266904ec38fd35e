//! Relay of published UDP ports for IPv6 clients ([`crate::datagrams`]); the mesh itself is IPv4 only.
//!
//! A port without a backend refuses datagrams as if it had no socket ([`super::reserve`]).

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use skep_model::plan::{Backend, MeshPort, Ring};
use tokio::net::UdpSocket;
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;

use super::{relay, reserve};
use crate::datagrams::{self, MAX_CLIENTS};

#[derive(Debug)]
pub(super) struct Relays {
    ports: BTreeMap<u16, Relay>,
    /// Permits for clients, on all ports together.
    permits: Arc<Semaphore>,
    leg: Arc<str>,
    /// Returns the address by which this host reaches a backend.
    address_for: fn(Ipv4Addr) -> Ipv4Addr,
}

#[derive(Debug)]
struct Relay {
    ring: watch::Sender<Ring<Backend>>,
    loopback_only: bool,
    /// The socket that also reserves the port.
    socket: Arc<UdpSocket>,
    leg: Arc<str>,
    _task: AbortOnDropHandle<()>,
}

impl Drop for Relay {
    fn drop(&mut self) {
        reserve::refuse(&*self.socket, &self.leg);
    }
}

impl Relays {
    pub(super) fn new(leg: String, address_for: fn(Ipv4Addr) -> Ipv4Addr) -> Self {
        let permits = Arc::new(Semaphore::new(relay::connection_limit().min(MAX_CLIENTS)));
        Self { ports: BTreeMap::new(), permits, leg: leg.into(), address_for }
    }

    /// Relays exactly these ports; `reserved` returns the bound socket of one. Returns the number of relays that were
    /// started or stopped, and the failures in words. Must be called within a runtime.
    pub(super) fn update<'p, 'h>(
        &mut self,
        wanted: impl Iterator<Item = (u16, &'p MeshPort)>,
        reserved: impl Fn(u16) -> Option<&'h OwnedFd>,
    ) -> (usize, Vec<String>) {
        let reached = |backend: &Backend| Backend { address: (self.address_for)(backend.address), ..*backend };
        let wanted = wanted.filter(|(_, plan)| !plan.ring.backends.is_empty()).map(|(port, plan)| {
            let backends = plan.ring.backends.iter().map(reached).collect();
            (port, (Ring { backends, by_client: plan.ring.by_client }, plan.loopback_only))
        });
        let wanted: BTreeMap<u16, (Ring<Backend>, bool)> = wanted.collect();
        let before = self.ports.len();
        self.ports.retain(|port, relay| {
            wanted.get(port).is_some_and(|(_, loopback_only)| *loopback_only == relay.loopback_only)
        });
        let mut changes = before - self.ports.len();
        let mut failures = Vec::new();
        for (port, (ring, loopback_only)) in wanted {
            if let Some(relay) = self.ports.get(&port) {
                relay.ring.send_if_modified(|now| {
                    let modified = *now != ring;
                    *now = ring;
                    modified
                });
                continue;
            }
            // A host without IPv6 has no such socket. Ports that could not be reserved have been reported already.
            let Some(socket) = reserved(port) else { continue };
            match self.begin(socket.as_fd(), ring, loopback_only) {
                Ok(relay) => {
                    self.ports.insert(port, relay);
                    changes += 1;
                }
                Err(error) => {
                    failures.push(format!("published port {port}/udp is not available to IPv6 clients: {error}"))
                }
            }
        }
        (changes, failures)
    }

    fn begin(&self, socket: BorrowedFd<'_>, ring: Ring<Backend>, loopback_only: bool) -> io::Result<Relay> {
        reserve::accept(&socket, loopback_only)?;
        let socket = Arc::new(datagrams::prepare(socket.try_clone_to_owned()?)?);
        let (ring, rings) = watch::channel(ring);
        let task = tokio::spawn(datagrams::relay(Arc::clone(&socket), rings, Arc::clone(&self.permits)));
        Ok(Relay { ring, loopback_only, socket, leg: Arc::clone(&self.leg), _task: AbortOnDropHandle::new(task) })
    }
}
