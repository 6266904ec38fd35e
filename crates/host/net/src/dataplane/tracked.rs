//! Removes tracked connections to backends that are gone. Conntrack would keep sending their packets there.

use std::collections::BTreeSet;

use crate::balance::{Forget, UDP};
use crate::conntrack::Conntrack;
use crate::link::Namespace;
use crate::nft::Address;

/// Returns the failure, if there is one, in words for the log.
pub(super) fn forget_connections<A: Address>(namespace: &Namespace, forget: &Forget<A>) -> Option<String> {
    let Forget { all, datagrams, untranslated } = forget;
    let backends: BTreeSet<A> = all.iter().chain(datagrams).chain(untranslated).copied().collect();
    if backends.is_empty() {
        return None;
    }
    let forgotten = Conntrack::open(namespace.fd()).and_then(|conntrack| {
        conntrack.forget(&backends, |connection| {
            let backend = connection.reply_source;
            if connection.original_destination == backend {
                return untranslated.contains(&backend);
            }
            all.contains(&backend) || (connection.protocol == UDP && datagrams.contains(&backend))
        })
    });
    forgotten.err().map(|error| format!("failed to forget connections of removed backends: {error}"))
}
