//! The messages between agents and the leader, and their simulated transport: an ordered stream per direction, as with
//! TCP. A message on a cut link waits and is resent; it is lost only with its stream.

use std::collections::VecDeque;
use std::time::Duration;

use skep_control::dispatch::{Heard, Tell};
use skep_model::NodeId;
use skep_model::nodes::node::Role;

use crate::HostId;
use crate::world::{Event, World};

/// Time after which TCP resends an unacknowledged packet.
const RESEND: Duration = Duration::from_millis(200);

/// Messages from an agent to the leader.
#[derive(Clone, Debug)]
pub(crate) enum Up {
    /// The role in the agent's certificate.
    Hello(Role),
    /// A heartbeat has its time of sending, in nanoseconds since the host's boot.
    Said(Heard),
    /// The daemon is about to restart. In the product, this and the next are separate calls.
    Restarts,
    Leaves,
    Closed,
}

/// Messages from the leader to an agent.
#[derive(Clone, Debug)]
pub(crate) enum Down {
    Welcome(Vec<HostId>),
    /// Returns the time in the agent's heartbeat.
    Heartbeat(u64),
    Tell(Tell),
    /// The manager does not lead; it may name the leader.
    Elsewhere(Option<HostId>),
    /// The swarm does not have this node any more.
    Removed,
    Closed,
}

/// Direction of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    Up,
    Down,
}

#[derive(Clone, Debug)]
pub(crate) enum Message {
    Up(Up),
    Down(Down),
}

/// One direction of a stream.
#[derive(Debug, Default)]
pub(crate) struct Pipe {
    queue: VecDeque<(Duration, Message)>,
    scheduled: bool,
}

/// Stream of one session.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) agent: HostId,
    /// The agent's node, as its certificate says.
    pub(crate) node_id: NodeId,
    pub(crate) manager: HostId,
    up: Pipe,
    down: Pipe,
    /// True while the process on that side still has the stream open.
    pub(crate) agent_open: bool,
    pub(crate) manager_open: bool,
}

impl Stream {
    pub(crate) fn new(agent: HostId, node_id: NodeId, manager: HostId) -> Self {
        let (up, down) = (Pipe::default(), Pipe::default());
        Self { agent, node_id, manager, up, down, agent_open: true, manager_open: true }
    }

    fn pipe(&mut self, way: Way) -> &mut Pipe {
        match way {
            Way::Up => &mut self.up,
            Way::Down => &mut self.down,
        }
    }

    fn ends(&self, way: Way) -> (HostId, HostId) {
        match way {
            Way::Up => (self.agent, self.manager),
            Way::Down => (self.manager, self.agent),
        }
    }
}

impl World {
    pub(crate) fn send_up(&mut self, stream: u64, message: Up) {
        self.push(stream, Way::Up, Message::Up(message));
    }

    pub(crate) fn send_down(&mut self, stream: u64, message: Down) {
        self.push(stream, Way::Down, Message::Down(message));
    }

    fn push(&mut self, id: u64, way: Way, message: Message) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let (from, to) = stream.ends(way);
        let delay = self.net.delay(from, to, &mut self.dice.wire);
        let pipe = stream.pipe(way);
        let ready = self.now + delay;
        pipe.queue.push_back((ready, message));
        if !std::mem::replace(&mut pipe.scheduled, true) {
            self.at(ready, Event::Stream { id, way });
        }
    }

    /// Delivers the first message of a pipe, or tries again later if its wire is cut.
    pub(crate) fn stream_due(&mut self, id: u64, way: Way) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let (from, to) = stream.ends(way);
        let lost = self.net.loses(from, to, &mut self.dice.wire);
        // A leader that waits for its quorum reads nothing, so that no answer renews a lease.
        let is_unread = matches!(way, Way::Up) && self.log.awaits_quorum(to);
        if lost
            || is_unread
            || !self.net.is_open(from, to)
            || !self.hosts[to.0].has_power
            || self.hosts[to.0].frozen_until > self.now
        {
            // Messages for a frozen process wait in its kernel.
            let thaws = self.hosts[to.0].frozen_until.saturating_sub(self.now);
            self.at(self.now + RESEND.max(thaws), Event::Stream { id, way });
            return;
        }
        let pipe = stream.pipe(way);
        let Some((_, message)) = pipe.queue.pop_front() else { return };
        match pipe.queue.front() {
            Some((ready, _)) => {
                let ready = (*ready).max(self.now);
                self.at(ready, Event::Stream { id, way });
            }
            None => pipe.scheduled = false,
        }
        match message {
            Message::Up(message) => self.manager_hears(id, message),
            Message::Down(message) => self.agent_hears(id, message),
        }
    }

    /// Closes a stream on the agent's side.
    pub(crate) fn agent_closes(&mut self, id: u64) {
        // A connection that was never established has no messages in transit.
        let unmade = |s: &Stream| {
            let hello = s.up.queue.front().is_some_and(|(_, m)| matches!(m, Message::Up(Up::Hello(_))));
            hello && !self.net.is_open(s.agent, s.manager)
        };
        if self.streams.get(&id).is_some_and(unmade) {
            self.streams.remove(&id);
            return;
        }
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.agent_open = false;
            if stream.manager_open {
                self.send_up(id, Up::Closed);
            } else {
                self.streams.remove(&id);
            }
        }
    }

    pub(crate) fn manager_closes(&mut self, id: u64) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.manager_open = false;
            if stream.agent_open {
                self.send_down(id, Down::Closed);
            } else {
                self.streams.remove(&id);
            }
        }
    }
}
