//! The relay: a userland proxy that serves published ports when nftables cannot forward their traffic. It carries
//! traffic from IPv6 clients to IPv4 backends, connections that must begin with a PROXY protocol header, and traffic to
//! machines outside the swarm.
//!
//! ```text
//!   client --> host:8080 --> skep-relay --> a task on the ingress network, or a container on a bridge
//! ```
//!
//! The daemon binds the sockets, and a separate process serves them, so that traffic goes on while the daemon is down
//! (ADR 0035). This module decides which backend gets a client, and when to give up on a backend. It must not know why
//! a port is relayed.
//!
//! Read first: [`Relay`] (the daemon's side), then [`RelayService`] (the process).

mod datagrams;
mod route;
mod service;
mod streams;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};

use skep_model::services::service::Protocol;
use skep_os::companion::{Companion, Launcher, RELAY, Service, Sockets};
use skep_os::locked;

pub(crate) use route::{Owner, Route};
use route::{Request, Routes};
pub use service::RelayService;
pub(crate) use service::refuse_datagrams;

/// Names a bound socket. Other builds read the name.
pub(crate) fn socket_name(owner: Owner, protocol: Protocol, address: SocketAddr) -> String {
    format!("{}{protocol} {address}", owner.prefix())
}

/// The daemon's handle of the relay. Changes take effect at [`Self::commit`]. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Relay(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    place: Place,
    /// The sockets that have a route, and those of an earlier daemon, which keep the route that it gave them.
    sockets: Sockets,
    routes: Routes,
    /// The routes that have changed since the last commit.
    rerouted: Routes,
    /// Number of routes that were sent alone since all were. The companion's stored inputs grow with each.
    amendments: usize,
    /// The next commit must send all sockets and routes.
    needs_all: bool,
    /// A socket has come or gone since this daemon began.
    has_other_sockets: bool,
}

impl State {
    /// True while another build's process must go on. A new one gets no routes from it, so it would keep the clients of
    /// a socket waiting until this daemon has given that socket a route.
    fn needs_predecessor(&self) -> bool {
        let lacks_routes = self.sockets.len() > self.routes.len();
        let is_upgrading = matches!(&self.place, Place::Apart(companion) if companion.is_of_other_build());
        lacks_routes && !self.has_other_sockets && is_upgrading
    }

    fn sockets_changed(&mut self) {
        self.needs_all = true;
        self.has_other_sockets = true;
    }
}

#[derive(Debug)]
enum Place {
    /// The relay runs in this process and ends with it.
    Here(Box<RelayService>),
    Apart(Companion),
    /// The daemon is stopping, and changes nothing any more.
    Left,
}

impl Place {
    fn reroute(&mut self, routes: Routes) -> io::Result<()> {
        match self {
            Self::Here(service) => service.reroute(&routes),
            Self::Apart(companion) => companion.amend(serde_json::to_vec(&Request::Reroute(routes))?),
            Self::Left => Ok(()),
        }
    }
}

impl Relay {
    /// Blocks. Takes over the sockets of an earlier daemon. Without a launcher, the relay runs in this process.
    pub(crate) fn find(launcher: Option<&Launcher>) -> Self {
        let companion = launcher.map(|launcher| Companion::find(launcher, RELAY));
        let sockets = companion.as_ref().map_or_else(Sockets::new, Companion::sockets);
        let place = companion.map_or_else(|| Place::Here(Box::default()), Place::Apart);
        Self(Arc::new(Mutex::new(State {
            place,
            sockets,
            routes: Routes::new(),
            rerouted: Routes::new(),
            amendments: 0,
            needs_all: false,
            has_other_sockets: false,
        })))
    }

    /// Returns the socket that the relay has under this name. Its port cannot be bound a second time.
    pub(crate) fn socket(&self, name: &str) -> Option<Arc<OwnedFd>> {
        locked(&self.0).sockets.get(name).cloned()
    }

    pub(crate) fn put(&self, name: String, socket: Arc<OwnedFd>, route: Route) {
        let mut state = locked(&self.0);
        let earlier = state.sockets.insert(name.clone(), socket.clone());
        if !earlier.is_some_and(|earlier| Arc::ptr_eq(&earlier, &socket)) {
            state.sockets_changed();
        }
        state.needs_all |= state.routes.insert(name.clone(), route.clone()).is_none();
        state.rerouted.insert(name, route);
    }

    pub(crate) fn remove(&self, name: &str) {
        let mut state = locked(&self.0);
        state.routes.remove(name);
        if state.sockets.remove(name).is_some() {
            state.sockets_changed();
        }
    }

    /// Removes this owner's sockets that an earlier daemon has left, and that have not been given a route again.
    pub(crate) fn remove_stale(&self, owner: Owner) {
        let mut state = locked(&self.0);
        let State { sockets, routes, .. } = &mut *state;
        let is_stale = |name: &str| name.starts_with(owner.prefix()) && !routes.contains_key(name);
        if sockets.len() > routes.len() && sockets.extract_if(.., |name, _| is_stale(name)).count() > 0 {
            state.sockets_changed();
        }
    }

    /// Blocks until the changes are in force, and removed ports are free. After a failure the next call tries again.
    pub(crate) fn commit(&self) -> io::Result<()> {
        let mut state = locked(&self.0);
        if state.needs_predecessor() {
            return Ok(());
        }
        let State { place, sockets, routes, rerouted, amendments, needs_all, .. } = &mut *state;
        let rerouted = std::mem::take(rerouted);
        if !*needs_all && !rerouted.is_empty() {
            *amendments += rerouted.len();
            *needs_all = *amendments > routes.len() || place.reroute(rerouted).is_err();
        }
        if !*needs_all {
            return Ok(());
        }
        match place {
            Place::Here(service) => service.follow(routes, sockets)?,
            Place::Apart(companion) if sockets.is_empty() => companion.end(),
            Place::Apart(companion) => {
                companion.set(serde_json::to_vec(&Request::Reroute(routes.clone()))?, sockets.clone())?
            }
            Place::Left => {}
        }
        *needs_all = false;
        *amendments = 0;
        Ok(())
    }

    /// Blocks. Resets the connections to dead backends.
    pub(crate) fn cut(&self, dead: &[IpAddr]) {
        if dead.is_empty() {
            return;
        }
        match &locked(&self.0).place {
            Place::Here(service) => service.cut(dead),
            // A process that does not answer is replaced, which ends all its connections.
            Place::Apart(companion) => {
                _ = serde_json::to_vec(&Request::Cut(dead.to_vec())).map(|question| companion.ask(question))
            }
            Place::Left => {}
        }
    }

    /// Blocks. Leaves the companion process as it is, for the next daemon.
    pub(crate) fn leave(&self) {
        self.take_place();
    }

    /// Blocks. Ends the companion process.
    pub(crate) fn end(&self) {
        match self.take_place() {
            Place::Here(mut service) => service.close(),
            Place::Apart(companion) => companion.end(),
            Place::Left => {}
        }
    }

    fn take_place(&self) -> Place {
        let mut state = locked(&self.0);
        state.sockets.clear();
        state.routes.clear();
        std::mem::replace(&mut state.place, Place::Left)
    }
}
