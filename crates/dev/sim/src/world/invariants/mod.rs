//! The invariants that the simulator checks, one per file. During a run, the simulator passes each event to the
//! invariants as the event happens.
//!
//! For each invariant, a test in `tests.rs` shows that the invariant detects a violation. That file also says how the
//! real code was once broken on purpose, and which seeds found the fault.

mod acknowledged;
mod addresses;
mod automation;
mod histories;
mod homes;
mod jobs;
mod members;
mod newest_data;
mod once;
mod one_instant;
mod one_leader;
mod one_writer;
mod orphans;
mod passwords;
mod pauses;
mod places;
mod ports;
mod prefixes;
mod quiet;
mod replicas;
mod restarts;
mod restores;
mod schedules;
mod stacks;
mod standbys;
mod status_up;
mod twice;
mod two_copies;
mod workloads;

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_agent::attachments::Key;
use skep_model::admin::access::Token;
use skep_model::data::volume::Volume;
use skep_model::deploys::automation::AutomationRecord;
use skep_model::networking::network::Network;
use skep_model::nodes::cluster::JoinTokens;
use skep_model::nodes::node::Node;
use skep_model::services::service::Service;
use skep_model::services::task::Task;
use skep_model::{NetworkId, NodeId, SecretId, ServiceId, TaskId, Timestamp};
use skep_store::{Batch, Event, Object, View};

pub(crate) use self::stacks::{Promise, STACK};
use crate::HostId;
use crate::world::World;
use crate::world::engine::Place;
use crate::world::storage::Writer;
use crate::world::volumes::{CopyEvent, DataEvent};

/// Result of a check: `Ok` if the invariant holds, otherwise a sentence that says what is wrong.
pub(crate) type Holds = Result<(), String>;

pub(crate) trait Invariant {
    /// A manager applied an entry.
    fn applied(&mut self, _host: HostId, _index: u64, _events: &Arc<[Event]>) -> Holds {
        Ok(())
    }

    /// A manager received its state up to `index` by other means than single entries.
    fn resynced(&mut self, _host: HostId, _index: u64) {}

    /// An entry was applied for the first time on any manager: the next prefix of the log.
    fn entry(&mut self, _entry: &Entry<'_>) -> Holds {
        Ok(())
    }

    /// A leader that saw `view` has decided to write `batch`.
    fn decided(&mut self, _view: &View, _batch: &Batch) -> Holds {
        Ok(())
    }

    fn leads(&mut self, _host: HostId, _term: u64) -> Holds {
        Ok(())
    }

    /// A user received the answer that entry `index` had the requested effect.
    fn acknowledged(&mut self, _index: u64, _evidence: &Evidence) {}

    /// A plan was made for a user's request. The invariant that checks it takes it.
    fn promised(&mut self, _request: u64, _promise: &mut Option<Promise>) {}

    /// The container of a task that must not run twice was started, or any container ended.
    fn started(&mut self, _place: &Place, _task: &TaskId, _host: HostId) -> Holds {
        Ok(())
    }
    fn ended(&mut self, _task: &TaskId) {}

    /// A container with storage was started while these others, which have storage too, were running.
    fn writes(&mut self, _new: &Writer, _others: &[Writer]) -> Holds {
        Ok(())
    }

    fn data(&mut self, _event: &DataEvent<'_>) -> Holds {
        Ok(())
    }

    fn copies(&mut self, _event: &CopyEvent<'_>) -> Holds {
        Ok(())
    }

    /// A container of a node, which is not a task, now uses this address, or has ended.
    fn placed(&mut self, _key: &Key, _address: Ipv4Addr, _node: &NodeId, _state: &State) -> Holds {
        Ok(())
    }
    fn left(&mut self, _key: &Key) {}

    /// The faults have ended, and the world has had time to recover.
    fn settled(&mut self, _world: &Settled) -> Holds {
        Ok(())
    }
}

/// One prefix of the log: its last entry, and the state after it.
pub(crate) struct Entry<'a> {
    pub(crate) index: u64,
    pub(crate) events: &'a [Event],
    pub(crate) state: &'a State,
    /// At least as new as the entry.
    pub(crate) view: &'a View,
}

/// State of the objects after each entry, from its events.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub(crate) nodes: BTreeMap<NodeId, Arc<Node>>,
    pub(crate) services: BTreeMap<ServiceId, Arc<Service>>,
    pub(crate) tasks: BTreeMap<TaskId, Arc<Task>>,
    pub(crate) networks: BTreeMap<NetworkId, Arc<Network>>,
}

fn put<K: Ord, V>(table: &mut BTreeMap<K, Arc<V>>, key: K, value: Option<Arc<V>>) {
    match value {
        Some(value) => table.insert(key, value),
        None => table.remove(&key),
    };
}

impl State {
    fn of(view: &View) -> Self {
        Self {
            nodes: view.nodes().map(|n| (n.id.clone(), n.clone())).collect(),
            services: view.services().map(|s| (s.id.clone(), s.clone())).collect(),
            tasks: view.tasks().map(|t| (t.id.clone(), t.clone())).collect(),
            networks: view.networks().map(|n| (n.id.clone(), n.clone())).collect(),
        }
    }

    fn take(&mut self, events: &[Event]) {
        for event in events {
            match event.object.clone() {
                Object::Node(old, new) => {
                    if let Some(id) = new.as_ref().or(old.as_ref()).map(|n| n.id.clone()) {
                        put(&mut self.nodes, id, new);
                    }
                }
                Object::Service(old, new) => {
                    if let Some(id) = new.as_ref().or(old.as_ref()).map(|s| s.id.clone()) {
                        put(&mut self.services, id, new);
                    }
                }
                Object::Task(old, new) => {
                    if let Some(id) = new.as_ref().or(old.as_ref()).map(|t| t.id.clone()) {
                        put(&mut self.tasks, id, new);
                    }
                }
                Object::Network(old, new) => {
                    if let Some(id) = new.as_ref().or(old.as_ref()).map(|n| n.id.clone()) {
                        put(&mut self.networks, id, new);
                    }
                }
                Object::Cluster(..) | Object::Secret(..) | Object::Config(..) | Object::Resource(..) => {}
            }
        }
    }
}

/// Label with the number of the request that last wrote an object.
pub(crate) const TAG: &str = "op";

/// The effect that an acknowledged entry must have had.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Evidence {
    Service { id: ServiceId, tag: String },
    ServiceTouched { id: ServiceId },
    ServiceGone { id: ServiceId },
    Node { id: NodeId, tag: String },
    NodeJoined { id: NodeId },
    NodeGone { id: NodeId },
    Network { id: NetworkId, there: bool },
    Secret { id: SecretId },
    Tokens { tokens: JoinTokens },
    ApiToken { digest: String },
    Volume { name: String },
    Automation,
}

impl Evidence {
    pub(crate) fn is_in(&self, events: &[Event]) -> bool {
        events.iter().any(|event| match (self, &event.object) {
            (Self::Service { id, tag }, Object::Service(_, Some(new))) => {
                new.id == *id && new.spec.labels.get(TAG) == Some(tag)
            }
            (Self::ServiceTouched { id }, Object::Service(_, Some(new))) => new.id == *id,
            (Self::ServiceGone { id }, Object::Service(Some(old), None)) => old.id == *id,
            (Self::Node { id, tag }, Object::Node(_, Some(new))) => {
                new.id == *id && new.spec.labels.get(TAG) == Some(tag)
            }
            (Self::NodeJoined { id }, Object::Node(None, Some(new))) => new.id == *id,
            (Self::NodeGone { id }, Object::Node(Some(old), None)) => old.id == *id,
            (Self::Network { id, there: true }, Object::Network(None, Some(new))) => new.id == *id,
            (Self::Network { id, there: false }, Object::Network(Some(old), None)) => old.id == *id,
            (Self::Secret { id }, Object::Secret(None, Some(new))) => new.id == *id,
            (Self::Tokens { tokens }, Object::Cluster(_, Some(new))) => new.join_tokens == *tokens,
            (Self::ApiToken { digest }, Object::Resource(_, Some(new))) => {
                new.of_kind::<Token>().is_some_and(|token| token.spec.digest == *digest)
            }
            (Self::Volume { name }, Object::Resource(_, Some(new))) => {
                new.of_kind::<Volume>().is_some_and(|volume| volume.name == name)
            }
            (Self::Automation, _) => event.is_about::<AutomationRecord>(),
            (_, _) => false,
        })
    }
}

/// The world at rest.
pub(crate) struct Settled {
    pub(crate) managers: Vec<(HostId, View)>,
    /// Members of consensus as the first manager knows them: Raft ids, and whether they vote.
    pub(crate) members: Vec<(u64, bool)>,
    /// Running tasks, and all containers, on each host.
    pub(crate) running: BTreeMap<NodeId, Vec<TaskId>>,
    pub(crate) containers: BTreeMap<NodeId, Vec<TaskId>>,
    /// The leader's clock, and the time since which it trusts that.
    pub(crate) clock: Timestamp,
    pub(crate) steady_since: Timestamp,
}

/// All invariants, and the state that they are checked against.
pub(crate) struct Watch {
    all: Vec<(&'static str, Box<dyn Invariant>)>,
    entries: u64,
    newest: u64,
    state: State,
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("entries", &self.entries).finish_non_exhaustive()
    }
}

impl Watch {
    pub(crate) fn new() -> Self {
        Self {
            all: vec![
                ("applied logs are prefixes of one another", Box::new(prefixes::Prefixes::default())),
                ("acknowledged writes survive", Box::new(acknowledged::Acknowledged::default())),
                ("at most one leader a term", Box::new(one_leader::OneLeader::default())),
                ("an address has at most one live owner", Box::new(addresses::Addresses)),
                ("no two services share a published port", Box::new(ports::Ports)),
                ("task status only moves up", Box::new(status_up::StatusUp::default())),
                ("restart counts survive failover", Box::new(restarts::Restarts::default())),
                ("a replicated volume has two copies", Box::new(two_copies::TwoCopies)),
                ("every move ends", Box::new(homes::Homes)),
                ("replicas are exact", Box::new(replicas::Replicas)),
                ("no task without a service", Box::new(orphans::Orphans)),
                ("what a job has completed is not run again", Box::new(jobs::Jobs::default())),
                ("who should manage does", Box::new(members::Members)),
                ("a request takes effect once", Box::new(once::Once::default())),
                ("a living container's address is its own", Box::new(places::Places::default())),
                ("what may not run twice does not", Box::new(twice::Twice::default())),
                ("storage has one writer", Box::new(one_writer::OneWriter)),
                ("a volume loses no write", Box::new(newest_data::NewestData::default())),
                ("copies of one moment show one instant", Box::new(one_instant::OneInstant::default())),
                ("no task stays frozen beyond its limit", Box::new(pauses::Pauses)),
                ("a host has only its own passwords", Box::new(passwords::Passwords::default())),
                ("the target has what the history says", Box::new(histories::Histories::default())),
                ("a schedule is kept", Box::new(schedules::Schedules::default())),
                ("a restore is all or nothing", Box::new(restores::Restores::default())),
                ("a standby is safe to promote", Box::new(standbys::Standbys::default())),
                ("a deploy keeps its promises", Box::new(stacks::Stacks::default())),
                ("automation keeps its limits", Box::new(automation::Limits::default())),
                ("a workload keeps its rules", Box::new(workloads::Workloads)),
                ("every reconcile of a settled world is empty", Box::new(quiet::Quiet)),
            ],
            entries: 0,
            newest: 0,
            state: State::default(),
        }
    }

    fn each(&mut self, mut ask: impl FnMut(&mut dyn Invariant) -> Holds) -> Holds {
        for (name, invariant) in &mut self.all {
            ask(invariant.as_mut()).map_err(|why| format!("\"{name}\": {why}"))?;
        }
        Ok(())
    }

    pub(crate) fn entries(&self) -> u64 {
        self.entries
    }

    pub(crate) fn has(&self, index: u64) -> bool {
        index <= self.newest
    }

    pub(crate) fn applied(&mut self, host: HostId, index: u64, events: &Arc<[Event]>, view: &View) -> Holds {
        self.each(|invariant| invariant.applied(host, index, events))?;
        if self.has(index) {
            return Ok(());
        }
        (self.newest, self.entries) = (index, self.entries + 1);
        self.state.take(events);
        let state = std::mem::take(&mut self.state);
        let holds = self.each(|invariant| invariant.entry(&Entry { index, events, state: &state, view }));
        self.state = state;
        holds
    }

    /// Takes the state from the view if no manager was seen to apply the entries, because all of them crashed in
    /// between.
    pub(crate) fn resync(&mut self, host: HostId, index: u64, view: &View) {
        if !self.has(index) {
            self.newest = index;
            self.state = State::of(view);
        }
        self.all.iter_mut().for_each(|(_, invariant)| invariant.resynced(host, index));
    }

    pub(crate) fn decided(&mut self, view: &View, batch: &Batch) -> Holds {
        self.each(|invariant| invariant.decided(view, batch))
    }

    pub(crate) fn leads(&mut self, host: HostId, term: u64) -> Holds {
        self.each(|invariant| invariant.leads(host, term))
    }

    pub(crate) fn acknowledged(&mut self, index: u64, evidence: &Evidence) {
        self.all.iter_mut().for_each(|(_, invariant)| invariant.acknowledged(index, evidence));
    }

    pub(crate) fn promised(&mut self, request: u64, mut promise: Option<Promise>) {
        self.all.iter_mut().for_each(|(_, invariant)| invariant.promised(request, &mut promise));
    }

    pub(crate) fn started(&mut self, place: &Place, task: &TaskId, host: HostId) -> Holds {
        self.each(|invariant| invariant.started(place, task, host))
    }

    pub(crate) fn ended(&mut self, task: &TaskId) {
        self.all.iter_mut().for_each(|(_, invariant)| invariant.ended(task));
    }

    pub(crate) fn writes(&mut self, new: &Writer, others: &[Writer]) -> Holds {
        self.each(|invariant| invariant.writes(new, others))
    }

    pub(crate) fn data(&mut self, event: &DataEvent<'_>) -> Holds {
        self.each(|invariant| invariant.data(event))
    }

    pub(crate) fn copies(&mut self, event: &CopyEvent<'_>) -> Holds {
        self.each(|invariant| invariant.copies(event))
    }

    pub(crate) fn placed(&mut self, key: &Key, address: Ipv4Addr, node: &NodeId) -> Holds {
        let state = std::mem::take(&mut self.state);
        let holds = self.each(|invariant| invariant.placed(key, address, node, &state));
        self.state = state;
        holds
    }

    pub(crate) fn left(&mut self, key: &Key) {
        self.all.iter_mut().for_each(|(_, invariant)| invariant.left(key));
    }

    pub(crate) fn settled(&mut self, world: &Settled) -> Holds {
        self.each(|invariant| invariant.settled(world))
    }
}

impl World {
    pub(crate) fn settled(&mut self) -> Holds {
        let managers = self.all_managers();
        let leading = self.leading_host().unwrap_or(HostId(0));
        let steady_since = self.leader(leading).map_or(Timestamp::ZERO, |leader| leader.steady_since);
        let settled = Settled {
            managers: managers.iter().map(|host| (*host, self.log.view(*host))).collect(),
            members: managers.first().map(|host| self.log.members(*host)).unwrap_or_default(),
            running: self.hosts.iter().map(|h| (h.node_id.clone(), h.engine.running().cloned().collect())).collect(),
            containers: self
                .hosts
                .iter()
                .map(|h| (h.node_id.clone(), h.engine.containers.keys().cloned().collect()))
                .collect(),
            clock: self.hosts[leading.0].clock(self.now),
            steady_since,
        };
        self.watch.settled(&settled)?;
        self.chores_settled()
    }
}

#[cfg(test)]
mod backup_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod volume_tests;
