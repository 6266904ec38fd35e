//! Decides which nodes a manager asks for samples of resource usage, and when the manager loads and saves its history
//! of these metrics.
//!
//! Every manager asks every node and keeps its own history, so that a change of leader loses nothing. When a manager
//! reaches another manager again, it fills the gaps in its own history from the other manager's history. In a large
//! swarm, each round asks only a part of the workers.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_control::large_swarm::MAX_SMALL;
use skep_model::NodeId;
use skep_model::admin::settings::METRICS_ENABLED;
use skep_model::nodes::node::NodeState;
use skep_store::View;

/// Time between two rounds. It is long because a sample wakes its node about 25 times.
pub const PERIOD: Duration = Duration::from_secs(60);
/// Time between two rounds while somebody is watching.
pub const SHORT_PERIOD: Duration = Duration::from_secs(5);
/// The history is also saved when the daemon stops.
const SAVE_PERIOD: Duration = Duration::from_mins(30);

#[derive(Debug, PartialEq)]
pub enum Round {
    /// This host keeps no metrics.
    Skip,
    /// This host has stopped keeping metrics, and drops those that it has.
    Forget,
    /// Do this with the history's file, then ask the nodes.
    Ask(Option<FileStep>, Vec<Question>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FileStep {
    Load,
    Save,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Question {
    pub node_id: NodeId,
    /// Ask for that manager's history, too.
    pub wants_history: bool,
}

#[derive(Default)]
pub struct Sampler {
    /// Time since boot at which the file was last read or written; `None` while no metrics are kept.
    saved_at: Option<Duration>,
    answering: BTreeSet<NodeId>,
    /// Number of rounds so far.
    rounds: usize,
}

impl Sampler {
    /// Plans the next round. `manager` has this host's view and id, unless it is no manager.
    pub fn round(&mut self, manager: Option<(&View, &NodeId)>, since_boot: Duration) -> Round {
        let Some((view, own)) = manager.filter(|(view, _)| view.settings().is_on(METRICS_ENABLED)) else {
            return if std::mem::take(self).is_on() { Round::Forget } else { Round::Skip };
        };
        let file = match self.saved_at {
            None => Some(FileStep::Load),
            Some(at) => (at + SAVE_PERIOD < since_boot).then_some(FileStep::Save),
        };
        if file.is_some() {
            self.saved_at = Some(since_boot);
        }
        let turns = turns(view);
        self.rounds += 1;
        let due = view
            .nodes()
            .enumerate()
            .filter(|(position, node)| node.manager.is_some() || position / MAX_SMALL == self.rounds % turns);
        let questions =
            due.map(|(_, node)| node).filter(|node| node.status.state != NodeState::Down).map(|node| Question {
                node_id: node.id.clone(),
                wants_history: node.manager.is_some() && node.id != *own && !self.answering.contains(&node.id),
            });
        Round::Ask(file, questions.collect())
    }

    /// Records which nodes have answered all that the last round asked.
    pub fn answered(&mut self, nodes: BTreeSet<NodeId>) {
        self.answering = nodes;
    }

    /// Whether there is a history, which must be saved when the daemon stops.
    pub fn is_on(&self) -> bool {
        self.saved_at.is_some()
    }
}

/// Number of rounds in which every node is asked once.
pub(crate) fn turns(view: &View) -> usize {
    view.nodes_len().div_ceil(MAX_SMALL).max(1)
}

#[cfg(test)]
mod tests {
    use skep_control::membership::admit;
    use skep_model::Timestamp;
    use skep_model::nodes::node::{Availability, ManagerInfo, Role};
    use skep_store::{Batch, Change, Store};

    use super::*;

    #[test]
    fn the_workers_of_a_large_swarm_take_turns_and_keep_their_rates_meanwhile() {
        let mut store = Store::new();
        for number in 1..=600_u64 {
            let id = NodeId::from_bits(number.into());
            let joined = admit(store.read(), &id, Role::Worker, Availability::Active, "a", Timestamp::ZERO);
            store.apply(number, 1, &Batch::new(Timestamp::ZERO, vec![joined.unwrap()])).unwrap();
        }
        let view = store.read();
        let (mut sampler, mut metrics) = (Sampler::default(), crate::Metrics::default());
        for now in (1..=6).map(|round| PERIOD * round) {
            let round = sampler.round(Some((view, &NodeId::from_bits(1))), now);
            let Round::Ask(_, questions) = round else { panic!("{round:?}") };
            assert!(questions.len() <= MAX_SMALL);
            let mut sample = skep_model::monitoring::usage::Sample { uptime: now.as_secs_f64(), ..Default::default() };
            sample.host.cpu = sample.uptime;
            questions.iter().for_each(|question| metrics.add(view, &question.node_id, &sample, now.as_secs()));
            metrics.end_round(view, now.as_secs());
        }
        assert!(view.nodes().all(|node| metrics.rates_of(&node.id, node.id.as_str()).unwrap().cpu > 0.99));
    }

    #[test]
    fn the_history_is_loaded_once_saved_now_and_then_and_filled_from_managers_that_return() {
        let mut store = Store::new();
        let [own, other] = [1, 2].map(NodeId::from_bits);
        for (raft_id, node_id) in [(1, own.clone()), (2, other.clone())] {
            let joined = admit(store.read(), &node_id, Role::Manager, Availability::Active, "a", Timestamp::ZERO);
            let manager = Some(ManagerInfo { raft_id, address: "192.0.2.1:2377".parse().unwrap() });
            let changes = vec![joined.unwrap(), Change::SetNodeManager { node_id, manager }];
            store.apply(raft_id, 1, &Batch::new(Timestamp::ZERO, changes)).unwrap();
        }
        let mut sampler = Sampler::default();
        let rounds = [(0, true), (1, false), (31, true), (32, true)].map(|(minute, other_answers)| {
            let round = sampler.round(Some((store.read(), &own)), Duration::from_mins(minute));
            let Round::Ask(file, questions) = round else { panic!("{round:?}") };
            sampler.answered(other_answers.then(|| other.clone()).into_iter().collect());
            (file, questions.iter().filter(|question| question.wants_history).count())
        });
        assert_eq!(rounds, [(Some(FileStep::Load), 1), (None, 0), (Some(FileStep::Save), 1), (None, 0)]);
        assert_eq!([(); 2].map(|()| sampler.round(None, Duration::ZERO)), [Round::Forget, Round::Skip]);
    }
}
