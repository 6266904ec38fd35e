//! Removes the conntrack entries of connections to backends that are gone. Otherwise the kernel would keep sending the
//! packets of these connections to the old backends.
//!
//! This module also aborts the clients' sockets, because a client that waits for an answer sends nothing, and so would
//! never get a reset.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::balance::{Forget, TCP, UDP};
use crate::conntrack::{Connection, Conntrack};
use crate::link::Namespace;
use crate::nft::Address;
use crate::sock_diag;

/// Returns the failure, if there is one, in words for the log.
pub(super) fn forget_connections<A: Address>(namespace: &Namespace, forget: &Forget<A>) -> Option<String> {
    let Forget { all, datagrams, untranslated } = forget;
    let backends: BTreeSet<A> = all.iter().chain(datagrams).chain(untranslated).copied().collect();
    if backends.is_empty() {
        return None;
    }
    let is_gone = |connection: &Connection<A>| {
        let backend = connection.reply_source;
        if connection.original_destination == backend {
            return untranslated.contains(&backend);
        }
        all.contains(&backend) || (connection.protocol == UDP && datagrams.contains(&backend))
    };
    let mut sockets = BTreeSet::new();
    let forgotten = Conntrack::open(namespace.fd()).and_then(|conntrack| {
        conntrack.forget(&backends, |connection| {
            let is_chosen = is_gone(connection);
            if is_chosen && connection.protocol == TCP && all.contains(&connection.reply_source) {
                sockets.extend(connection.client_socket);
            }
            is_chosen
        })
    });
    if !sockets.is_empty() {
        abort_sockets(namespace, |local, remote| sockets.contains(&(local, remote)));
    }
    forgotten.err().map(|error| format!("failed to forget connections of removed backends: {error}"))
}

/// Not every kernel can do this, so a failure is no warning.
pub(super) fn abort_sockets(namespace: &Namespace, is_chosen: impl Fn(SocketAddr, SocketAddr) -> bool) {
    if let Err(error) = sock_diag::abort(namespace, is_chosen) {
        tracing::debug!(%error, "cannot abort the connections to a task that is gone");
    }
}
