//! Tracks which manager is the Raft leader, and whether this manager may act as the leader. A background loop derives
//! this [`Leadership`] value from openraft's metrics.
//!
//! An elected manager may act only after a quorum has confirmed its election and it has applied its whole log. The
//! manager must stop acting when a quorum no longer answers. openraft does not enforce that last rule.
//!
//! The same loop sends the leader's heartbeats, to save wake-ups. openraft's own timer checks fifty times a second
//! whether a heartbeat is due. This loop wakes only when a heartbeat is due, and sends none in a swarm with one
//! manager.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ReadPolicy};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::config::Timing;
use crate::machine::Raft;
use crate::member::{Leadership, Peer};
use crate::patience::FalseAlarms;

/// Runs until cancelled or until consensus has stopped.
pub(crate) async fn watch(
    raft_id: u64,
    timing: Timing,
    raft: Raft,
    sender: watch::Sender<Leadership>,
    quorum_grace: watch::Receiver<Duration>,
    cancel: CancellationToken,
) {
    let (mut metrics, mut answers) = (raft.server_metrics(), raft.data_metrics());
    let (mut confirmed_term, mut tenure) = (None, 0);
    let mut elected_at = Instant::now();
    let mut beat_at = None;
    let mut false_alarms = FalseAlarms::new();
    loop {
        let known = {
            let now = metrics.borrow_watched();
            let leader = now.current_leader.and_then(|id| {
                let node = now.membership_config.membership().get_node(&id)?;
                Some(Peer { raft_id: id, address: node.addr.clone() })
            });
            Leadership { term: now.vote.leader_id.term, leader, is_leader: false, awaits_quorum: false, tenure }
        };
        let elected = known.leader.as_ref().is_some_and(|leader| leader.raft_id == raft_id);
        if !elected || confirmed_term != Some(known.term) {
            confirmed_term = None;
        }
        let now = Instant::now();
        if !elected {
            (elected_at, beat_at) = (now, None);
        }
        let silence = quorum_silence(raft_id, &raft).unwrap_or_else(|| elected_at.elapsed());
        let shows_itself = !elected || shows_itself(silence, &timing);
        // No follower starts an election earlier than this after its last answer.
        let has_quorum = silence < timing.quorum_lost();
        if elected && has_quorum {
            false_alarms.have_quorum(known.term, now);
        } else if confirmed_term.is_some() {
            false_alarms.lose_quorum(known.term, silence, now);
        }
        if silence >= timing.quorum_lost() + false_alarms.grace(&timing, now).max(*quorum_grace.borrow()) {
            confirmed_term = None;
        }
        let is_leader = confirmed_term.is_some() && has_quorum;
        let awaits_quorum = confirmed_term.is_some() && !has_quorum;
        let mut look_at = None;
        let mut awaits_answers = false;
        if elected && has_others(raft_id, &raft) {
            let due = beat_at.map_or(now, |sent| match is_leader {
                true => next_beat(sent, &answered(raft_id, &raft), &timing),
                // Connections to the others are established only while a heartbeat is in flight.
                false => sent + timing.repeat,
            });
            if due <= now && shows_itself {
                // This fails when consensus has stopped, which the metrics show as well.
                let _ = raft.trigger().heartbeat().await;
                beat_at = Some(now);
            }
            let next = if due <= now { now + timing.repeat } else { due };
            awaits_answers = is_leader && beat_at.is_some_and(|sent| next < sent + timing.heartbeat);
            let lost_at = now + timing.quorum_lost().saturating_sub(silence);
            look_at = Some(if is_leader { next.min(lost_at) } else { next });
        }
        // A leader may decide once a quorum has confirmed it and its view has everything that was ever proposed here.
        // That also holds after it had lost its quorum: its decisions from that time are in its log but not in its
        // view.
        let confirm = async {
            // This request works as a heartbeat as well.
            if !elected || !shows_itself || confirmed_term.is_some() {
                return std::future::pending().await;
            }
            loop {
                if raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_ok() {
                    let last = raft.data_metrics().borrow_watched().last_log.map(|id| id.index);
                    if raft.wait(None).applied_index_at_least(last, "all that was proposed here").await.is_ok() {
                        return;
                    }
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let shown = Leadership { is_leader, awaits_quorum, ..known.clone() };
        sender.send_if_modified(|current| {
            let changed = *current != shown;
            if changed {
                tracing::info!(term = shown.term, leader = ?shown.leader.as_ref().map(|peer| peer.raft_id), is_leader, "leadership");
                *current = shown;
            }
            changed
        });
        tokio::select! {
            biased;
            () = cancel.cancelled() => break,
            changed = metrics.changed() => if changed.is_err() { break },
            () = confirm => (confirmed_term, tenure) = (Some(known.term), tenure + 1),
            changed = answers.changed(), if awaits_answers || awaits_quorum => if changed.is_err() { break },
            () = tokio::time::sleep_until(look_at.unwrap_or(now)), if look_at.is_some() => {}
        }
    }
    sender.send_modify(|current| (current.is_leader, current.awaits_quorum) = (false, false));
}

/// Returns true if there are other members.
fn has_others(raft_id: u64, raft: &Raft) -> bool {
    let metrics = raft.server_metrics();
    let now = metrics.borrow_watched();
    now.membership_config.membership().nodes().any(|(id, _)| *id != raft_id)
}

/// Returns, for each other member, the time at which the last answered heartbeat was sent.
fn answered(raft_id: u64, raft: &Raft) -> Vec<Instant> {
    let metrics = raft.data_metrics();
    let now = metrics.borrow_watched();
    let others = now.heartbeat.iter().flatten().filter(|(id, _)| **id != raft_id);
    let ages = others.filter_map(|(_, sent)| Some(sent.as_ref()?.elapsed()));
    ages.filter_map(|age| Instant::now().checked_sub(age)).collect()
}

/// Returns the time of the heartbeat after the one at `sent`. If a member that answered recently has not answered this
/// one, the next follows soon: a lost packet must not look like a lost leader.
fn next_beat(sent: Instant, answered: &[Instant], timing: &Timing) -> Instant {
    let owes = |last: &Instant| *last < sent && sent.duration_since(*last) < timing.election_max;
    if answered.iter().any(owes) { sent + timing.repeat } else { timing.beats.heartbeat(sent + timing.heartbeat) }
}

/// Returns the time since a quorum last answered, or `None` before the first answer. A single voter is its own quorum.
fn quorum_silence(raft_id: u64, raft: &Raft) -> Option<Duration> {
    let alone = {
        let metrics = raft.server_metrics();
        let now = metrics.borrow_watched();
        now.membership_config.membership().voter_ids().eq([raft_id])
    };
    if alone {
        return Some(Duration::ZERO);
    }
    let metrics = raft.data_metrics();
    let acked = metrics.borrow_watched().last_quorum_acked;
    acked.map(|at| at.elapsed())
}

/// Returns true if a leader without a quorum's answer for `silence` still sends heartbeats. Followers may hear a leader
/// that does not hear them, and would then wait for it forever. Therefore it pauses long enough for them to elect
/// another one, and tries again later. (openraft's own `quorum_loss_probe_interval` does so after half a second, but a
/// lossy link is silent for that long now and then.)
fn shows_itself(silence: Duration, timing: &Timing) -> bool {
    let period = timing.election_max * 2;
    let periods = silence.as_nanos() / period.as_nanos().max(1);
    periods.is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_is_repeated_soon_only_for_who_was_there_a_moment_ago() {
        let timing = Timing::default();
        let (start, beat) = (Instant::now(), timing.heartbeat);
        let after = |answered: &[Instant]| next_beat(start + beat, answered, &timing) - (start + beat);
        assert_eq!(after(&[start + beat, start + beat]), beat);
        assert_eq!(after(&[start + beat, start]), timing.repeat);
        assert_eq!(next_beat(start + beat * 9, &[start], &timing), start + beat * 10, "it is gone, not late");
    }

    #[test]
    fn a_leader_that_is_not_answered_is_silent_every_other_period() {
        let timing = Timing::default();
        let shown = [0, 1_700, 1_900, 3_500, 3_700, 5_500].map(|ms| shows_itself(Duration::from_millis(ms), &timing));
        assert_eq!(shown, [true, true, false, false, true, false]);
    }
}
