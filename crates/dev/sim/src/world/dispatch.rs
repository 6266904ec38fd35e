//! Simulates the dispatcher, which is the leader's end of the sessions with the nodes' agents. It drives the real
//! [`skep_control::dispatch::Sessions`] over simulated streams.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_control::dispatch::{CHECK_PERIOD, Gossip, Opening, PortProbe, managers};
use skep_control::large_swarm;
use skep_model::nodes::node::{LEFT_THE_SWARM, Role};
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use crate::HostId;
use crate::node_ids::host_of;
use crate::world::host::Host;
use crate::world::leader::Input;
use crate::world::wire::{Down, Up};
use crate::world::{Event, World};

pub(crate) fn managers_of(view: &View) -> Vec<HostId> {
    managers(view).iter().map(|(id, _)| host_of(id)).collect()
}

impl World {
    /// Returns the leader's host's times: since the start of the simulation, and by its wall clock.
    fn times(&self, host: HostId) -> (Duration, Timestamp) {
        (self.now, self.hosts[host.0].clock(self.now))
    }

    pub(crate) fn manager_hears(&mut self, id: u64, message: Up) {
        let Some(stream) = self.streams.get(&id) else { return };
        let (agent, node_id, host, open) = (stream.agent, stream.node_id.clone(), stream.manager, stream.manager_open);
        if !open {
            if matches!(message, Up::Closed) {
                self.streams.remove(&id);
            }
            return;
        }
        if self.hosts[host.0].daemon.is_none() {
            // Nobody listens there, and the kernel refuses the connection.
            self.manager_closes(id);
            return;
        }
        match message {
            Up::Hello(role) => self.open(host, id, (agent, node_id), role),
            Up::Closed => {
                if let Some(stream) = self.streams.get_mut(&id) {
                    stream.agent_open = false;
                }
                self.manager_closes(id);
                let now = self.now;
                if let Some(leader) = self.leader(host) {
                    leader.sessions.closed(&node_id, &id, now);
                }
            }
            Up::Restarts => {
                let now = self.now;
                if let Some(leader) = self.leader(host) {
                    leader.sessions.restarts(&node_id, now);
                }
            }
            Up::Leaves => {
                let (view, (_, clock)) = (self.log.view(host), self.times(host));
                let Some(leader) = self.leader(host) else { return };
                let down = leader.sessions.left(&view, &node_id, LEFT_THE_SWARM, clock);
                self.input(host, Input::Changes(down.into_iter().collect()));
            }
            Up::Said(message) => {
                let (view, times) = (self.log.view(host), self.times(host));
                let Some(leader) = self.leader(host) else { return };
                if let Some(input) = leader.sessions.heard(&view, &node_id, &id, message, times) {
                    self.input(host, input);
                }
                self.dispatch(host);
            }
        }
    }

    fn open(&mut self, host: HostId, id: u64, (agent, node_id): (HostId, NodeId), role: Role) {
        let leader_elsewhere = self.log.leader(host);
        let (view, times) = (self.log.view(host), self.times(host));
        let (description, address) = (self.hosts[agent.0].description(), self.hosts[agent.0].address());
        let Some(leader) = self.leader(host) else {
            if self.hosts[host.0].has_log {
                self.send_down(id, Down::Elsewhere(leader_elsewhere));
            }
            self.manager_closes(id);
            return;
        };
        if view.node(&node_id).is_none() {
            self.send_down(id, Down::Removed);
            self.manager_closes(id);
            return;
        }
        let opening = Opening { description: &description, address: Some(address), role };
        let (changes, old) = leader.sessions.opened(&view, &node_id, id, opening, times);
        if let Some(old) = old {
            self.manager_closes(old);
        }
        self.send_down(id, Down::Welcome(managers_of(&view)));
        self.input(host, Input::Changes(changes));
        self.dispatch(host);
    }

    /// Does what is due: answers heartbeats and checks for silent nodes.
    pub(crate) fn check_nodes(&mut self, host: HostId, tenure: u64) {
        if self.leader(host).is_none_or(|l| l.tenure != tenure) {
            return;
        }
        let (view, times) = (self.log.view(host), self.times(host));
        self.log.set_quorum_grace(host, large_swarm::quorum_grace(&view));
        if self.log.awaits_quorum(host) {
            return self.after(CHECK_PERIOD, Event::CheckNodes { host, tenure });
        }
        let Some(leader) = self.leader(host) else { return };
        let answers = leader.sessions.answers(times.0).into_iter();
        let answers: Vec<_> = answers.filter_map(|(id, said)| Some((*leader.sessions.id(&id)?, said))).collect();
        let look = !answers.is_empty() || leader.sessions.is_look_due(&view, times.0);
        for (stream, said) in answers {
            self.send_down(stream, Down::Heartbeat(said));
        }
        if look {
            self.look(host, &view, times);
        }
        self.dispatch(host);
        self.after(CHECK_PERIOD, Event::CheckNodes { host, tenure });
    }

    fn look(&mut self, host: HostId, view: &View, times: (Duration, Timestamp)) {
        let (own, gossip) = (self.hosts[host.0].node_id.clone(), self.gossip(host));
        let Some(leader) = self.leader(host) else { return };
        let due = leader.sessions.look(view, Some(own), &gossip, times);
        for (node_id, _) in due.probes {
            let answer = self.probe_port(host, host_of(&node_id));
            if let Some(leader) = self.leader(host) {
                leader.sessions.probed(&node_id, times.0, answer, times.0);
            }
        }
        if !due.changes.is_empty() {
            self.input(host, Input::Changes(due.changes));
        }
        for stream in due.ended {
            self.manager_closes(stream);
        }
    }

    /// Returns gossip's opinion at this leader. A node is reached if a peer of the leader can exchange messages with
    /// its daemon.
    fn gossip(&mut self, leader: HostId) -> BTreeMap<NodeId, Gossip> {
        let speaks = |h: &Host| h.daemon.is_some() && !h.is_outside && h.frozen_until <= self.now;
        let talk = |a: HostId, b: HostId| self.net.reaches(a, b) && speaks(&self.hosts[b.0]);
        let peers: Vec<HostId> = self.all_hosts().into_iter().filter(|h| talk(leader, *h)).collect();
        let reached: Vec<bool> =
            self.all_hosts().into_iter().map(|h| peers.iter().any(|p| *p != h && talk(*p, h))).collect();
        let mut said = BTreeMap::new();
        for (there, reached) in self.hosts.iter_mut().zip(reached) {
            let opinion = if reached {
                there.lost_since = None;
                Gossip::Reached
            } else {
                let since = *there.lost_since.get_or_insert(self.now);
                Gossip::Lost { lasting: self.now.saturating_sub(since) }
            };
            said.insert(there.node_id.clone(), opinion);
        }
        said
    }

    /// Probes a host's gossip port.
    pub(crate) fn probe_port(&self, from: HostId, there: HostId) -> PortProbe {
        if !self.net.reaches(from, there) || !self.hosts[there.0].has_power {
            PortProbe::Unanswered
        } else if self.hosts[there.0].daemon.is_some() && !self.hosts[there.0].is_outside {
            PortProbe::Open
        } else {
            PortProbe::Refused
        }
    }

    /// Sends every node its changes.
    pub(crate) fn dispatch(&mut self, host: HostId) {
        if self.log.awaits_quorum(host) {
            return;
        }
        let (now, view) = (self.now, self.log.view(host));
        let Some(leader) = self.leader(host) else { return };
        let messages = leader.sessions.tell(&view, now).into_iter();
        let messages: Vec<_> = messages.filter_map(|(id, m)| Some((*leader.sessions.id(&id)?, m))).collect();
        leader.sessions.told(now, Duration::ZERO);
        for (stream, message) in messages {
            self.send_down(stream, Down::Tell(message));
        }
    }
}
