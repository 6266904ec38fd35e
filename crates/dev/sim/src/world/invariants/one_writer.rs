//! Invariant: storage has one writer wherever skep promises that (ADR 0022).
//!
//! On one host, the promise always holds. Across two hosts, the promise holds for the tasks of one service, with one
//! exception: a host was unreachable for the whole time in the setting `failover.delay`, and that host could not tell
//! that it was cut off.

use super::{Holds, Invariant};
use crate::world::storage::{FAILOVER_DELAY, Writer};

pub(crate) struct OneWriter;

impl Invariant for OneWriter {
    fn writes(&mut self, new: &Writer, others: &[Writer]) -> Holds {
        let is_forbidden = |old: &&Writer| {
            let is_excused = old.away >= FAILOVER_DELAY && !old.could_tell;
            let is_promised_across_hosts = old.is_shared && old.service == new.service && !is_excused;
            old.storage == new.storage && (old.host == new.host || is_promised_across_hosts)
        };
        match others.iter().find(is_forbidden) {
            Some(old) => Err(format!(
                "{} started on {} while {} wrote to {} on {}, which had been out of touch for {} ms at most",
                new.name,
                new.host,
                old.name,
                old.storage,
                old.host,
                old.away.as_millis()
            )),
            None => Ok(()),
        }
    }
}
