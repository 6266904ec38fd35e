//! Simulates hosts that leave the swarm, are removed and join again (modelled on `skep-node`'s `lifecycle.rs` and
//! `Member::leave`). A host that joins again becomes a new node with a new id.

use std::time::Duration;

use skep_agent::search::Unopened;
use skep_model::NodeId;
use skep_model::nodes::node::Role;
use skep_model::worker::assignment::AssignmentSet;

use crate::HostId;
use crate::node_ids::node_id;
use crate::trace::Detail;
use crate::world::agent::Agent;
use crate::world::client::UserRequest;
use crate::world::dispatch::managers_of;
use crate::world::places::Keeper;
use crate::world::wire::Up;
use crate::world::{Event, World};

/// Time after which a host's operator acts.
const OPERATOR: Duration = Duration::from_secs(1);

impl World {
    /// Makes a worker leave the swarm, or a manager that the swarm has removed. Its containers end.
    pub(crate) fn leave(&mut self, host: HostId) {
        let there = &mut self.hosts[host.0];
        let Some(daemon) = there.daemon.as_ref().filter(|_| !there.is_outside) else { return };
        if (there.has_log || there.role == Role::Manager) && !daemon.agent.is_removed {
            return self.tell(Detail::Step, format!("{host} is a manager and does not leave"));
        }
        there.role = Role::Worker;
        there.daemon.iter_mut().for_each(|daemon| daemon.wanted_role = None);
        self.follow_role(host);
        if let Some(stream) = self.open_stream(host) {
            self.send_up(stream, Up::Leaves);
        }
        let held: Vec<u64> =
            self.streams.iter().filter(|(_, s)| s.agent == host && s.agent_open).map(|(id, _)| *id).collect();
        held.into_iter().for_each(|stream| self.agent_closes(stream));
        let (now, there) = (self.now, &mut self.hosts[host.0]);
        // Nothing that is in progress concerns the next node.
        there.life += 1;
        there.is_outside = true;
        (there.saved, there.unsaved) = (None, None);
        self.volumes.forget(host);
        if let Some(daemon) = &mut there.daemon {
            (daemon.agent, daemon.keeper, daemon.asks_to_join) =
                (Agent::new(now, Vec::new()), Keeper::default(), false);
        }
        for task in there.engine.containers.keys().cloned().collect::<Vec<_>>() {
            self.container_ends(host, &task, 137);
            self.remove_container(host, &task);
        }
        self.take_blocks_down(host);
        std::mem::take(&mut self.hosts[host.0].placed).into_keys().for_each(|key| self.watch.left(&key));
        self.tell(Detail::Story, format!("{host} leaves the swarm"));
        self.begin_chores(host);
        self.after(OPERATOR, Event::Join { host });
    }

    /// A worker that was away while all its managers were demoted finds no other. Its operator lets it join again.
    pub(crate) fn rescue_if_stranded(&mut self, host: HostId) {
        let is_worker = |host: &HostId| self.hosts[host.0].role == Role::Worker && !self.hosts[host.0].has_log;
        let there = &self.hosts[host.0];
        if is_worker(&host) && there.known_managers.iter().all(is_worker) {
            self.after(OPERATOR, Event::Leave { host, life: there.life });
        }
    }

    /// Asks any manager for a certificate, as another node.
    pub(crate) fn join(&mut self, host: HostId) {
        let managers: Vec<HostId> =
            self.all_managers().into_iter().filter(|manager| self.net.reaches(host, *manager)).collect();
        let manager = self.dice.client.pick(&managers).copied();
        let there = &mut self.hosts[host.0];
        let Some(manager) = manager.filter(|_| there.daemon.is_some()) else { return self.join_again(host) };
        there.nodes += 1;
        let node_id = node_id(host, there.nodes);
        self.requested(manager, UserRequest::Join { host, node_id });
    }

    pub(crate) fn join_again(&mut self, host: HostId) {
        self.after(OPERATOR, Event::Join { host });
    }

    /// Handles a manager's answer that the node is in the swarm. If the answer does not arrive, the host becomes
    /// another node, and this one never comes.
    pub(crate) fn joined(&mut self, manager: HostId, host: HostId, node_id: NodeId) {
        let managers = managers_of(&self.log.view(manager));
        if self.hosts[host.0].daemon.is_none() || !self.net.reaches(host, manager) {
            return self.join_again(host);
        }
        let there = &mut self.hosts[host.0];
        (there.node_id, there.is_outside, there.lost_since, there.known_managers) = (node_id, false, None, managers);
        self.tell(Detail::Story, format!("{host} joins the swarm"));
        self.seek(host);
    }

    /// Handles a leader's answer that it does not know this node.
    pub(crate) fn was_removed(&mut self, host: HostId, stream: u64) {
        let there = &mut self.hosts[host.0];
        let Some(daemon) = &mut there.daemon else { return };
        if !std::mem::replace(&mut daemon.agent.is_removed, true) {
            *there.change_assignments(self.now) = Some(AssignmentSet::default());
            let life = there.life;
            self.tell(Detail::Story, format!("{host} learns that it was removed"));
            self.take_assignments(host, true);
            self.after(OPERATOR, Event::Leave { host, life });
        }
        self.unopened(host, stream, Unopened::Elsewhere(None));
    }
}
