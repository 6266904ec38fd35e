//! Decides which nodes are sent their assignments next, and computes the messages.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use skep_model::NodeId;
use skep_model::nodes::node::Role;
use skep_model::worker::assignment::AssignmentSet;
use skep_store::View;

use super::{Session, Sessions, Tell, managers};
use crate::automation::Meters;
use crate::dispatch::assign::{Affected, Assigner};
use crate::dispatch::topics::{Common, Topics};
use crate::large_swarm::{self, MAX_SMALL};
use crate::membership;
use crate::stacks::images::ImageOrders;
use crate::volumes::home_notes;

/// Number of nodes that get the echo of their reports in a round without other news.
const ECHOES_PER_ROUND: usize = 32;

impl<S: Clone + PartialEq> Sessions<S> {
    /// Returns false if [`tell`](Self::tell) has nothing to compute.
    pub fn has_news(&self) -> bool {
        let news = &self.news;
        let is_affected = news.affected != Affected::Nobody;
        let has_waiting = !self.queue.is_empty() || !self.echoes.is_empty();
        news.everywhere || news.applied || news.images || news.needs_all || is_affected || has_waiting
    }

    /// Returns messages for the nodes, in order. Nodes that can wait learn of new endpoints at the rate of
    /// [`Pace`](crate::dispatch::Pace). A large swarm is served in several calls, between which heartbeats are
    /// answered. Call [`told`](Self::told) once the messages are sent.
    pub fn tell(&mut self, view: &View, at: Duration) -> Vec<(NodeId, Tell)> {
        if !self.has_news() && self.told_index == view.index() {
            return Vec::new();
        }

        self.absences.follow(view, at);
        self.enqueue(view, at);
        if self.queue.is_empty() {
            return Vec::new();
        }
        let managers = managers(view);
        let port = view.cluster().map_or(0, |cluster| cluster.data_path_port);
        self.records.follow(view);
        let mut assigner = Assigner::with(view, self.records.clone(), Some(&self.absences));
        let mut messages = Vec::new();
        for id in self.queue.drain(..self.queue.len().min(MAX_SMALL)) {
            let (Some(session), Some(node)) = (self.open.get_mut(&id), view.node(&id)) else { continue };
            session.is_queued = false;
            self.echoes.remove(&id);
            let mut set = assigner.assignments(&id);
            set.left = self.balancers.left(view, &set);
            session.knows_all = large_swarm::knows_all(view, node, &set);
            session.slack = set.large_swarm_period().map_or(Duration::ZERO, large_swarm::heartbeat_slack);
            let introduced = session.introduce(&managers, membership::role_due(node));
            messages.extend(introduced.map(|message| (id.clone(), message)));
            if let Some(message) = session.message(&set, port) {
                self.balancers.told(&id, session.sequence, &set);
                session.sent = set;
                messages.push((id, message));
            }
        }
        messages
    }

    /// Puts the nodes that the news concern into the queue.
    fn enqueue(&mut self, view: &View, at: Duration) {
        let mut news = std::mem::take(&mut self.news);
        let is_due = self.pace.next() <= self.clock.now(at);
        if is_due {
            news.affected.hurry();
        } else if large_swarm::is_large(view) && !news.everywhere {
            // The search through all sessions is itself worth pacing.
            self.news = news;
            return;
        }
        self.told_index = view.index();
        self.news.affected = news.affected.rest();
        self.balancers.retain(|id| self.open.contains_key(id));
        let released = news.applied.then(|| self.balancers.due(view));
        let image_orders = ImageOrders::of(view);
        let meters = Meters::of(view);
        let told_homes = std::mem::replace(&mut self.homes, home_notes(view));
        let has_other_homes = told_homes != self.homes;

        let is_for_all = news.everywhere || news.affected == Affected::Everybody;
        self.told_all = (is_for_all && !self.open.is_empty()) || large_swarm::is_large(view);
        let mut narrowed = None;
        if !is_for_all && large_swarm::is_large(view) {
            // They name only the hosts that are told now.
            self.topics = Topics::default();
        }
        let is_idle = is_due && news.affected == Affected::Nobody && self.queue.is_empty();
        let echoes = if is_idle { ECHOES_PER_ROUND } else { usize::from(is_due) };
        let echoes = BTreeSet::from_iter(std::iter::from_fn(|| self.echoes.pop_first()).take(echoes));
        if is_for_all {
            let mut topics = std::mem::take(&mut self.topics);
            let earlier = std::mem::replace(&mut self.common, Common::of(view));
            if earlier.is_some() && earlier == self.common && !news.everywhere {
                topics.resolve(view);
                narrowed = Some(topics);
            }
        }
        for (id, session) in self.open.iter_mut().filter(|(_, session)| !session.is_queued) {
            let is_affected = match &narrowed {
                Some(topics) => {
                    let is_concerned = |node| topics.concern(node, &session.sent, session.knows_all);
                    self.balancers.is_waiting(id) || view.node(id).is_some_and(|node| is_concerned(node))
                }
                None => is_for_all || news.affected.contains(id),
            };
            session.is_queued = is_affected
                || session.needs_all
                || has_other_homes
                || echoes.contains(id)
                || released.as_ref().is_some_and(|nodes| nodes.contains(id))
                || session.sent.images != *image_orders.of_node(id)
                || session.sent.meters != meters.0;
            if session.is_queued {
                self.queue.push_back(id.clone());
            }
        }
    }

    /// Records that the messages of the last [`tell`](Self::tell) were sent. Computing and sending them took `took`.
    pub fn told(&mut self, at: Duration, took: Duration) {
        if std::mem::take(&mut self.told_all) {
            let live = self.clock.now(at);
            // In a large swarm the pace holds back all news, and most concern few nodes.
            let listeners = if self.common.is_some() { 0 } else { self.open.len() };
            self.pace.told(live, took, listeners);
        }
    }
}

impl<S> Session<S> {
    fn introduce(&mut self, managers: &[(NodeId, SocketAddr)], wanted: Role) -> impl Iterator<Item = Tell> + use<S> {
        let managers = (!managers.is_empty() && self.managers != managers).then(|| {
            self.managers = managers.to_vec();
            Tell::Managers(self.managers.clone())
        });
        let role = (wanted != self.role).then(|| {
            self.role = wanted;
            Tell::Role(wanted)
        });
        managers.into_iter().chain(role)
    }

    /// Returns the message that leaves the node with `set`.
    fn message(&mut self, set: &AssignmentSet, data_path_port: u16) -> Option<Tell> {
        let (applies_to, results_in) = (self.sequence, self.sequence + 1);
        let message = if self.needs_all {
            Tell::Complete { results_in, data_path_port, set: Box::new(set.clone()) }
        } else {
            let change = self.sent.diff(set);
            if change.is_empty() && self.data_path_port == data_path_port {
                return None;
            }
            Tell::Incremental { applies_to, results_in, data_path_port, change: Box::new(change) }
        };
        (self.sequence, self.needs_all) = (results_in, false);
        self.data_path_port = data_path_port;
        Some(message)
    }
}
