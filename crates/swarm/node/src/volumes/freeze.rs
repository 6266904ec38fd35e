//! Freezes the containers that write to a group of volumes, while another host copies the last changes to its standby
//! copies (asynchronous replicas) of these volumes.
//!
//! One freeze covers all volumes of the group, so that the copies show the same moment.
//!
//! This host thaws the containers as soon as it has read the last volume, without waiting for the other host's disk.
//! This host then tells the other host whether the containers stayed frozen for the whole read.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures_util::future::try_join_all;
use skep_agent::volumes::standby::granted_pause;
use skep_cluster::message::{UpdateAnswer, UpdateRequest};
use skep_engine::Engine;
use skep_model::NodeId;
use skep_model::data::volume::Marker;
use skep_model::error::sentence;
use skep_os::locked;
use tokio::sync::oneshot;

use super::line::{Incoming, Outgoing, SILENCE, SILENCE_IN_FREEZE};
use super::orders::{FreshOrders, Orders};

/// The frozen volumes whose last round has not begun, by name.
#[derive(Clone, Default)]
pub(super) struct Turns(Arc<Mutex<BTreeMap<String, Turn>>>);

/// A last round's hold on a freeze. Dropping it ends the freeze, which then has failed.
pub(super) struct Turn(oneshot::Sender<()>);

impl Turns {
    /// Returns `None` unless the volume is frozen, and no other round has had its turn in this freeze.
    pub(super) fn take(&self, name: &str) -> Option<Turn> {
        locked(&self.0).remove(name).filter(|turn| !turn.0.is_closed())
    }

    /// Returns a receiver that gets a value once the volume has been read.
    fn offer(&self, name: &str) -> oneshot::Receiver<()> {
        let (sender, read) = oneshot::channel();
        let mut turns = locked(&self.0);
        turns.retain(|_, turn| !turn.0.is_closed());
        turns.insert(name.to_owned(), Turn(sender));
        read
    }
}

impl Turn {
    pub(super) fn has_read_all(self) {
        let _ = self.0.send(());
    }
}

/// A standby's call for one update.
pub(super) struct UpdateCall {
    pub(super) engine: Engine,
    pub(super) orders: FreshOrders,
    pub(super) turns: Turns,
    pub(super) caller: NodeId,
    /// Markers of the standbys, by the volume's name.
    pub(super) volumes: BTreeMap<String, Marker>,
}

impl UpdateCall {
    /// Waits until the caller has the grants of all volumes, or until it has not.
    pub(super) async fn until_granted_is(&self, wanted: bool) {
        let is_granted = |orders: &Orders| granted_pause(orders, &self.caller, &self.volumes).is_some();
        self.orders.clone().wait(|orders| orders.is_some_and(is_granted) == wanted).await;
    }

    /// Dropping the future thaws.
    pub(super) async fn serve(self, mut incoming: Incoming, outgoing: Outgoing) {
        let last_answer = tokio::select! {
            biased;
            () = self.until_granted_is(false) => return,
            answer = self.freeze_once(&mut incoming, &outgoing) => answer,
        };
        outgoing.send(&last_answer);
    }

    async fn freeze_once(&self, incoming: &mut Incoming, outgoing: &Outgoing) -> UpdateAnswer {
        let Ok(UpdateRequest::Freeze) = incoming.receive(SILENCE).await else { return UpdateAnswer::Abandoned };
        let max_pause = self.orders.all().and_then(|orders| granted_pause(&orders, &self.caller, &self.volumes));
        let Some(max_pause) = max_pause else { return UpdateAnswer::Abandoned };
        // Any further message gives the update up, as does silence or the end of the call.
        let mut given_up = std::pin::pin!(incoming.receive::<UpdateRequest>(SILENCE_IN_FREEZE));
        let frozen = tokio::select! {
            frozen = self.engine.freeze(self.volumes.keys().cloned().collect(), max_pause) => frozen,
            _ = &mut given_up => return UpdateAnswer::Abandoned,
        };
        let frozen = match frozen {
            Ok(frozen) => frozen,
            Err(error) => return UpdateAnswer::Failed(sentence(&error)),
        };
        let rounds: Vec<_> = self.volumes.keys().map(|name| self.turns.offer(name)).collect();
        outgoing.send(&UpdateAnswer::Frozen);
        let has_read_all = tokio::select! {
            read = try_join_all(rounds) => read.is_ok(),
            _ = frozen.failed() => false,
            _ = &mut given_up => false,
        };
        match frozen.thaw().await {
            Ok(pause) if has_read_all => UpdateAnswer::Thawed { pause },
            Ok(_) => UpdateAnswer::Abandoned,
            Err(error) => UpdateAnswer::Failed(sentence(&error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_last_round_counts_only_for_the_freeze_in_which_it_began() {
        let turns = Turns::default();
        assert!(turns.take("data").is_none());
        drop(turns.offer("data"));
        assert!(turns.take("data").is_none(), "that freeze has ended");

        let _first_freeze = turns.offer("data");
        let slow_round = turns.take("data").unwrap();
        let mut second_freeze = turns.offer("data");
        slow_round.has_read_all();
        assert!(second_freeze.try_recv().is_err());
        turns.take("data").unwrap().has_read_all();
        assert_eq!(second_freeze.try_recv(), Ok(()));
    }
}
