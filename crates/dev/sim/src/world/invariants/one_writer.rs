//! Storage has one writer wherever skep promises it (ADR 0022).
//!
//! On one host that is always. On two hosts it is for tasks of one service, unless the host of the earlier task was out
//! of touch for the whole failover delay and could not tell that it was cut off.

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
