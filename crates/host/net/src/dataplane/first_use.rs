//! Defers writing the load-balancing maps of a [large network](super::large_networks) until a container first uses that
//! network, so that the container starts quickly.
//!
//! The container starts with a rule that holds its first packets to that network in a queue. A thread writes the maps
//! when the first packet arrives, and then lets the packets go on. After [`LATEST`] it writes them anyway, because a
//! container must not depend on the daemon.

use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use skep_model::{ContainerId, NetworkId};
use skep_os::locked;

use super::State;
use crate::link::Namespace;
use crate::nft::expr::QueueModule;
use crate::nft::queue::Queue;

/// Maps with up to so many elements are written at the start. That takes about 2 ms.
const MAX_ELEMENTS_AT_START: usize = 512;
const LATEST: Duration = Duration::from_secs(5);
/// Time for a packet that has met the former rules to reach the queue.
const STRAGGLERS: Duration = Duration::from_millis(50);
/// In the order in which they are tried.
pub(super) const MODULES: &[QueueModule] = &[QueueModule::Native, QueueModule::Iptables];

/// How much a container has of one network's maps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// No maps; a chain queues the packets.
    Held(QueueModule),
    /// The maps are written. The chain is empty, but still there: its removal would drop the queued packets.
    Released,
    Complete,
}

/// A container's queue, and the thread that waits for it.
#[derive(Debug)]
pub(super) struct Hold {
    queue: Arc<Queue>,
    is_released: bool,
    /// Closing it ends the thread's wait.
    _wanted: PipeWriter,
}

impl Hold {
    fn start(state: Weak<Mutex<State>>, id: ContainerId, namespace: &Namespace) -> io::Result<Self> {
        let queue = Arc::new(Queue::open(namespace.fd())?);
        let (ended, wanted) = io::pipe()?;
        let waiter = Waiter { state, id, queue: queue.clone(), ended };
        std::thread::Builder::new().name("first-use".to_owned()).spawn(move || waiter.run())?;
        Ok(Self { queue, is_released: false, _wanted: wanted })
    }
}

struct Waiter {
    state: Weak<Mutex<State>>,
    id: ContainerId,
    queue: Arc<Queue>,
    ended: PipeReader,
}

impl Waiter {
    fn run(self) {
        let mut events = [self.queue.as_fd(), self.ended.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        // After an error the maps only come earlier.
        let _ = poll(&mut events, PollTimeout::try_from(LATEST).unwrap_or(PollTimeout::ZERO));
        self.if_wanted(State::release);
        std::thread::sleep(STRAGGLERS);
        self.if_wanted(State::end_hold);
    }

    /// The container may be gone, or have started again with another queue.
    fn if_wanted(&self, step: fn(&mut State, &ContainerId)) {
        let Some(state) = self.state.upgrade() else { return };
        let mut state = locked(&state);
        let hold = state.containers.get(&self.id).and_then(|container| container.hold.as_ref());
        if hold.is_some_and(|hold| Arc::ptr_eq(&hold.queue, &self.queue)) {
            step(&mut state, &self.id);
        }
    }
}

impl State {
    /// Leaves the maps of a container's new network for their first use, if they are large and the kernel can queue.
    pub(super) fn defer_maps(&mut self, id: &ContainerId, network: &NetworkId) {
        let is_slow = self.large.get(network).is_some_and(|large| large.elements() > MAX_ELEMENTS_AT_START);
        let Some(container) = self.containers.get_mut(id) else { return };
        let is_in_use = container.is_adopted || container.hold.as_ref().is_some_and(|hold| hold.is_released);
        if !is_slow || is_in_use || self.queue_modules.is_empty() {
            return;
        }
        if container.hold.is_none() {
            match Hold::start(self.this.clone(), id.clone(), &container.namespace) {
                Ok(hold) => container.hold = Some(hold),
                Err(error) => return tracing::debug!(%error, "cannot queue a container's first packets"),
            }
        }
        let stages = self.queue_modules.iter().copied().map(Stage::Held).chain([Stage::Complete]);
        for (refused, stage) in stages.enumerate() {
            container.connections.entry(network.clone()).and_modify(|connection| connection.maps = stage);
            if !container.update(&self.plan, &self.large, self.config.source_mode).misdirected {
                self.queue_modules = &self.queue_modules[refused..];
                return;
            }
        }
    }

    /// No maps are deferred afterwards.
    pub(super) fn release_all(&mut self) {
        self.queue_modules = &[];
        let held = self.containers.iter().filter(|(_, container)| container.hold.is_some());
        for id in Vec::from_iter(held.map(|(id, _)| id.clone())) {
            self.release(&id);
        }
    }

    fn release(&mut self, id: &ContainerId) {
        self.advance(id, Stage::Released);
        let Some(hold) = self.containers.get_mut(id).and_then(|container| container.hold.as_mut()) else { return };
        hold.is_released = true;
        if let Err(error) = hold.queue.accept_all() {
            tracing::warn!(%error, container.id = %id, "could not release a container's first packets");
        }
    }

    fn end_hold(&mut self, id: &ContainerId) {
        self.release(id);
        self.advance(id, Stage::Complete);
        self.containers.entry(id.clone()).and_modify(|container| container.hold = None);
    }

    /// If the kernel refuses the rules, the next plan or repair tries again.
    fn advance(&mut self, id: &ContainerId, stage: Stage) {
        let Some(container) = self.containers.get_mut(id) else { return };
        for connection in container.connections.values_mut().filter(|connection| connection.maps != Stage::Complete) {
            connection.maps = stage;
        }
        for failure in container.update(&self.plan, &self.large, self.config.source_mode).failures {
            tracing::warn!(%failure, container.id = %id, "could not write the balancers of a container");
        }
    }
}
