//! Simulates standalone containers on networks of the swarm (`docker run --network`).
//!
//! Before such a container starts, its daemon asks the leader for an IP address, and the swarm records that address.
//! Later the daemon brings the swarm's records in line with the containers that really run. This is modelled on
//! `skep-node`'s `host.rs`, `attachments.rs` and `manager/attach.rs`.
//!
//! A manager answers from its own copy of the state, which may be outdated. Even a copy that a quorum has confirmed may
//! be outdated by the time of the write. The replicated log makes sure that an outdated answer does no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use skep_agent::attachments::{Key, Round};
use skep_control::{AttachmentRequest, Unattachable};
use skep_model::{ContainerId, NetworkId, NodeId};
use skep_store::Batch;

use crate::HostId;
use crate::trace::Detail;
use crate::world::{Event, World};

/// Periods and deadlines of `attachments.rs`.
const ATTACH_DEADLINE: Duration = Duration::from_secs(20);
pub(crate) const CALL_DEADLINE: Duration = Duration::from_secs(5);
const LOOK_AGAIN: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_secs(5);

/// An action on a host. It is dropped if the daemon has died by then.
pub(crate) enum Due {
    /// A user starts the container.
    Run {
        container: ContainerId,
        network: String,
    },
    /// The container has its address and runs.
    Started {
        key: Key,
        address: Ipv4Addr,
    },
    /// The daemon asks the next manager.
    Call {
        number: u64,
        attempt: u32,
    },
    /// A manager receives the call.
    Asked(Asked),
    Answered {
        number: u64,
        attempt: u32,
        answer: Answer,
    },
    Keep,
}

#[derive(Clone, Debug)]
pub(crate) enum Answer {
    At(NetworkId, Ipv4Addr),
    Detached,
    Refused(String),
    /// The manager does not lead; it may name the leader.
    Elsewhere(Option<HostId>),
}

#[derive(Clone, Debug)]
enum Ask {
    Attach { network: String, container: ContainerId, address: Option<Ipv4Addr> },
    Detach(Key),
}

impl Ask {
    fn container(&self) -> &ContainerId {
        match self {
            Self::Attach { container, .. } | Self::Detach((_, container)) => container,
        }
    }
}

/// A call in transit or in progress. The sender may have stopped waiting for it.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    number: u64,
    attempt: u32,
    host: HostId,
    /// The host's node, as its certificate says.
    node_id: NodeId,
    ask: Ask,
}

/// A call that a daemon waits for.
struct Call {
    host: HostId,
    life: u64,
    ask: Ask,
    /// True for a container that starts, false for a call of the [`Keeper`].
    starts: bool,
    since: Duration,
    attempt: u32,
    hint: Option<HostId>,
}

#[derive(Default)]
pub(crate) struct Calls {
    open: BTreeMap<u64, Call>,
    next: u64,
}

/// A daemon's state for correcting the swarm's record.
#[derive(Default)]
pub(crate) struct Keeper {
    /// Containers whose attachments are being changed.
    turns: BTreeSet<ContainerId>,
    /// True once a manager has sent assignments.
    fresh: bool,
    woken: bool,
    round: Option<Round>,
    /// True if a call of this round failed.
    failed: bool,
}

/// Returns the id of one of a host's few containers. `joined`: how often the host joined again, with new containers.
pub(crate) fn container(host: HostId, joined: u32, number: usize) -> ContainerId {
    ContainerId::from_bits([host.0 as u128, u128::from(joined) * 64 + number as u128])
}

impl World {
    fn keeper(&mut self, host: HostId) -> Option<&mut Keeper> {
        self.hosts[host.0].daemon.as_mut().map(|d| &mut d.keeper)
    }

    fn due(&mut self, delay: Duration, host: HostId, what: Due) {
        let life = self.hosts[host.0].life;
        self.after(delay, Event::Place { host, life, what });
    }

    /// Stops the container if it runs, and starts it otherwise.
    pub(crate) fn toggle(&mut self, host: HostId, container: ContainerId, network: String) {
        if self.hosts[host.0].daemon.is_none() || self.hosts[host.0].is_outside {
            return;
        }
        let there = self.hosts[host.0].placed.keys().find(|(_, c)| *c == container).cloned();
        let Some(key) = there else { return self.due(Duration::ZERO, host, Due::Run { container, network }) };
        self.tell(Detail::Step, format!("{host}: container {} stops", container.short()));
        self.hosts[host.0].placed.remove(&key);
        self.watch.left(&key);
        self.wake_keeper(host);
    }

    pub(crate) fn place_due(&mut self, host: HostId, what: Due) {
        match what {
            Due::Run { container, network } => self.run(host, container, network),
            Due::Started { key, address } => self.started(host, key, address),
            Due::Call { number, attempt } => self.call(number, attempt),
            Due::Asked(asked) => self.asked_for_place(host, asked),
            Due::Answered { number, attempt, answer } => self.place_answered(number, attempt, answer),
            Due::Keep => self.wake_keeper(host),
        }
    }

    fn run(&mut self, host: HostId, container: ContainerId, network: String) {
        if self.hosts[host.0].placed.keys().any(|(_, c)| *c == container) {
            return;
        }
        let Some(keeper) = self.keeper(host) else { return };
        if !keeper.turns.insert(container.clone()) {
            return self.due(LOOK_AGAIN, host, Due::Run { container, network });
        }
        self.begin_call(host, Ask::Attach { network, container, address: None }, true);
    }

    fn started(&mut self, host: HostId, key: Key, address: Ipv4Addr) {
        self.tell(Detail::Step, format!("{host}: container {} has {address}", key.1.short()));
        self.hosts[host.0].placed.insert(key.clone(), address);
        let node_id = self.hosts[host.0].node_id.clone();
        if let Err(violation) = self.watch.placed(&key, address, &node_id) {
            self.violated(violation);
        }
        self.end_turn(host, &key.1);
    }

    fn end_turn(&mut self, host: HostId, container: &ContainerId) {
        if let Some(keeper) = self.keeper(host) {
            keeper.turns.remove(container);
        }
        self.wake_keeper(host);
    }

    fn begin_call(&mut self, host: HostId, ask: Ask, starts: bool) {
        self.calls.next += 1;
        let (number, life, since) = (self.calls.next, self.hosts[host.0].life, self.now);
        self.calls.open.insert(number, Call { host, life, ask, starts, since, attempt: 0, hint: None });
        self.call(number, 0);
    }

    /// Asks one manager after the other.
    fn call(&mut self, number: u64, attempt: u32) {
        let now = self.now;
        let Some(call) = self.calls.open.get_mut(&number).filter(|c| c.attempt == attempt) else { return };
        let (host, late) = (call.host, now.saturating_sub(call.since) > ATTACH_DEADLINE);
        if self.hosts[host.0].life != call.life {
            self.calls.open.remove(&number);
            return;
        }
        if late {
            return self.call_over(number, None);
        }
        let known = &self.hosts[host.0].known_managers;
        let in_turn = known.get(attempt as usize % known.len().max(1)).copied();
        call.attempt += 1;
        let (attempt, manager) = (call.attempt, call.hint.take().or(in_turn));
        let node_id = self.hosts[host.0].node_id.clone();
        let asked = Asked { number, attempt, host, node_id, ask: call.ask.clone() };
        self.due(CALL_DEADLINE, host, Due::Call { number, attempt });
        if let Some(manager) = manager
            && self.net.reaches(host, manager)
            && !self.net.loses(host, manager, &mut self.dice.wire)
        {
            let delay = self.net.delay(host, manager, &mut self.dice.wire);
            self.due(delay, manager, Due::Asked(asked));
        }
    }

    /// Handles a call on a manager. Runs again if another container got the address in the meantime.
    pub(crate) fn asked_for_place(&mut self, manager: HostId, asked: Asked) {
        let term = self.leader(manager).map(|leader| leader.term);
        let Some(term) = term else {
            let elsewhere = self.log.leader(manager).filter(|leader| *leader != manager);
            return self.answer_call(manager, &asked, Answer::Elsewhere(elsewhere));
        };
        let view = self.log.view(manager);
        if view.node(&asked.node_id).is_none() {
            return self.answer_call(manager, &asked, Answer::Refused("the node was removed".into()));
        }
        let (change, answer) = match &asked.ask {
            Ask::Attach { network, container, address } => {
                let request = AttachmentRequest {
                    network,
                    container_id: container,
                    node_id: &asked.node_id,
                    names: &[],
                    address: *address,
                    address6: None,
                };
                match skep_control::attach(&view, &request) {
                    Ok((network_id, Some(address), change)) => (Some(change), Answer::At(network_id, address)),
                    Ok((network_id, None, _)) => (None, Answer::Refused(format!("no address on network {network_id}"))),
                    Err(Unattachable::Unallocated(_)) => (None, Answer::Elsewhere(None)),
                    Err(refused) => (None, Answer::Refused(refused.to_string())),
                }
            }
            Ask::Detach((network_id, container_id)) => {
                (skep_control::detach(&view, &asked.node_id, network_id, container_id), Answer::Detached)
            }
        };
        match change {
            None => self.answer_call(manager, &asked, answer),
            Some(change) => {
                let batch = Batch::new(self.hosts[manager.0].clock(self.now), vec![change]).in_term(term);
                self.settle_place(manager, batch, (asked, answer));
            }
        }
    }

    /// Sends the manager's answer.
    pub(crate) fn answer_call(&mut self, manager: HostId, asked: &Asked, answer: Answer) {
        let Asked { number, attempt, host, .. } = *asked;
        if self.net.reaches(host, manager) && !self.net.loses(manager, host, &mut self.dice.wire) {
            let delay = self.net.delay(manager, host, &mut self.dice.wire);
            self.due(delay, host, Due::Answered { number, attempt, answer });
        }
    }

    fn place_answered(&mut self, number: u64, attempt: u32, answer: Answer) {
        let Some(call) = self.calls.open.get_mut(&number).filter(|c| c.attempt == attempt) else { return };
        let (host, life) = (call.host, call.life);
        if let Answer::Elsewhere(leader) = answer {
            call.hint = leader;
            return self.due(LOOK_AGAIN, host, Due::Call { number, attempt });
        }
        if self.hosts[host.0].life == life {
            self.call_over(number, Some(answer));
        }
    }

    /// Ends a call, with its answer or because time is up.
    fn call_over(&mut self, number: u64, answer: Option<Answer>) {
        let Some(call) = self.calls.open.remove(&number) else { return };
        let (host, container) = (call.host, call.ask.container().clone());
        if let Some(Answer::Refused(why)) = &answer {
            self.tell(Detail::Step, format!("{host}: container {} has no place: {why}", container.short()));
        }
        if call.starts {
            if let Some(Answer::At(network_id, address)) = answer {
                let takes = self.dice.engine.millis(10, 80);
                return self.due(takes, host, Due::Started { key: (network_id, container), address });
            }
            return self.end_turn(host, &container);
        }
        let done = matches!(answer, Some(Answer::At(..) | Answer::Detached));
        let Some(keeper) = self.keeper(host) else { return };
        keeper.turns.remove(&container);
        keeper.failed |= !done;
        self.keep(host);
    }

    /// Handles new assignments from a manager.
    pub(crate) fn assignments_came(&mut self, host: HostId) {
        if let Some(keeper) = self.keeper(host) {
            keeper.fresh = true;
            self.wake_keeper(host);
        }
    }

    fn wake_keeper(&mut self, host: HostId) {
        let Some(keeper) = self.keeper(host) else { return };
        keeper.woken = true;
        if keeper.round.is_none() {
            self.keep(host);
        }
    }

    /// Continues until it has to wait for an answer, or the swarm's record is correct.
    fn keep(&mut self, host: HostId) {
        loop {
            let there = &mut self.hosts[host.0];
            let (Some(daemon), Some(saved)) = (&mut there.daemon, &there.saved) else { return };
            let keeper = &mut daemon.keeper;
            if !keeper.fresh {
                return;
            }
            let Some(round) = &mut keeper.round else {
                if !std::mem::take(&mut keeper.woken) {
                    return;
                }
                (keeper.round, keeper.failed) = (Some(Round::new(saved, &there.node_id)), false);
                continue;
            };
            let lock = |container: &ContainerId| (!keeper.turns.contains(container)).then_some(());
            let attached = || there.placed.iter().map(|(key, address)| (key.clone(), (*address, Vec::new()))).collect();
            let ask = if let Some((_, key, _)) = round.next_gone(lock, attached) {
                Ask::Detach(key)
            } else if let Some((_, (network, container), (address, _))) = round.next_unknown(lock, attached) {
                Ask::Attach { network: network.to_string(), container, address: Some(address) }
            } else {
                keeper.round = None;
                if keeper.failed {
                    self.due(RETRY, host, Due::Keep);
                }
                continue;
            };
            keeper.turns.insert(ask.container().clone());
            return self.begin_call(host, ask, false);
        }
    }
}
