//! The tunnel that carries encrypted overlays between hosts, in place of a VXLAN link. The tunnel *seals* each frame,
//! which means that it encrypts and authenticates the frame.
//!
//! ```text
//!   overlay's namespace       process skep-tunnel                                 host's namespace
//!   bridge -- TAP device ---> one thread per network seals frames --------------> UDP socket (VXLAN's port + 1)
//!                 ^---------- one thread decrypts frames and drops replays <--------'
//! ```
//!
//! An encrypted network has no VXLAN link, so none of its frames can leave or enter in the clear. Without a key,
//! nothing is carried. The tunnel runs in a separate process (module `process`). The swarm tells each host which MAC is
//! on which host, so the tunnel never learns addresses from traffic and never floods a frame. The tunnel itself answers
//! ARP requests and neighbour solicitations. The modules `seal` and `open` decide what is sent and accepted, and use
//! neither a socket nor a clock. The module `wire` defines the format.
//!
//! With the setting `network.anywhere`, which supports hosts behind NAT, the tunnel carries all overlays. Each host is
//! then identified by a fixed address on a virtual network of the hosts. Each datagram has a `label` that names its
//! sender and receiver, and the module `steering` tracks each host's current real address.
//!
//! This module decides how frames travel. It must not know where keys come from or when they change.

mod arp;
mod channel;
mod label;
mod nd;
mod open;
mod ping;
mod process;
mod seal;
mod socket;
mod steering;
mod tap;
mod tls_end;
mod window;
mod wire;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::thread::JoinHandle;

use arc_swap::ArcSwap;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::eventfd::{EfdFlags, EventFd};
use skep_model::networking::anywhere::{HostNumber, HostPaths, PathPlan};
use skep_model::networking::network::{DualStack, NetworkKeys, mac_of};
use skep_os::locked;

use crate::link::Namespace;
use channel::Channel;
use label::{Cargo, LABEL, Label};
use open::Content;
pub use process::TunnelService;
pub(crate) use process::{Device, SealedNetwork, TunnelHandle, TunnelPlan};
use socket::{Destination, Socket, UNDERLAY_OVERHEAD};
use steering::Steering;
pub(crate) use tap::Tap;
use tap::{LARGEST, VIRTIO};
pub use tls_end::TlsEnd;
use wire::{Header, name_of};

/// Name of the TAP interface in an encrypted overlay's namespace.
pub(crate) const TAP_NAME: &str = "sealed";
/// Larger datagrams would be fragmented on most paths.
const UNDERLAY_MTU: usize = 1500;

type Mac = [u8; 6];

/// One network as the threads see it.
struct Network {
    tap: Arc<Tap>,
    /// Endpoints and their hosts, as last given to [`Tunnel::put`].
    remote: BTreeMap<Ipv4Addr, Ipv4Addr>,
    keys: NetworkKeys,
    dual_stack: Option<DualStack>,
    hosts: HashMap<Mac, Arc<Channel>>,
    channels: HashMap<Ipv4Addr, Arc<Channel>>,
}

struct Shared {
    socket: Socket,
    /// Size of a full datagram, in bytes.
    size: usize,
    networks: ArcSwap<HashMap<u32, Arc<Network>>>,
    steering: Option<Steering>,
}

/// Transport of all encrypted networks of this host. Dropping it ends its threads; the TAP interfaces stay.
pub(crate) struct Tunnel {
    /// The address by which peers know this host. Keys depend on it.
    own: Ipv4Addr,
    /// The socket's address, which is another one behind NAT.
    at: SocketAddrV4,
    shared: Arc<Shared>,
    readers: BTreeMap<u32, Worker>,
    _receiver: Worker,
    _ticker: Option<Worker>,
}

/// A thread that is told to end when this is dropped.
struct Worker {
    stop: Arc<EventFd>,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    fn start(name: &str, work: impl FnOnce(&EventFd) + Send + 'static) -> io::Result<Self> {
        let stop = Arc::new(EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?);
        let heard = stop.clone();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || work(&heard))?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Worker {
    fn is_running(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.stop.write(1);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Waits for input; returns false if the thread must end.
fn wait(source: impl AsFd, stop: &EventFd) -> bool {
    let mut fds = [PollFd::new(source.as_fd(), PollFlags::POLLIN), PollFd::new(stop.as_fd(), PollFlags::POLLIN)];
    match poll(&mut fds, PollTimeout::NONE) {
        Ok(_) => !fds[1].any().unwrap_or(true),
        Err(error) => error == nix::Error::EINTR,
    }
}

/// Waits for the next tick of the search for paths; returns false if the thread must end.
fn wait_for_tick(stop: &EventFd) -> bool {
    let period = PollTimeout::try_from(skep_paths::TICK).unwrap_or(PollTimeout::MAX);
    matches!(poll(&mut [PollFd::new(stop.as_fd(), PollFlags::POLLIN)], period), Ok(0) | Err(nix::Error::EINTR))
}

impl Tunnel {
    /// Binds the socket unless it is inherited, and starts to receive.
    pub(crate) fn open(host: &Namespace, plan: &TunnelPlan, inherited: Option<OwnedFd>) -> io::Result<Self> {
        let at = plan.bound_at();
        let mtu = underlay_mtu(host, *plan.at.ip())?.min(UNDERLAY_MTU);
        let socket = Socket::open(host, *at.ip(), at.port(), inherited)?;
        let steering = plan.paths.as_ref().map(|paths| Steering::new(paths.own.number, at.port(), mtu));
        let shared = Arc::new(Shared { socket, size: mtu - UNDERLAY_OVERHEAD, networks: ArcSwap::default(), steering });
        let mut ticker = None;
        if shared.steering.is_some() {
            shared.socket.forbid_fragments()?;
            let ticked = shared.clone();
            ticker = Some(Worker::start("sealed-paths", move |stop| {
                while wait_for_tick(stop) {
                    ticked.steer(Steering::tick);
                }
            })?);
        }
        let heard = shared.clone();
        let receiver = Worker::start("sealed-receive", move |stop| heard.receive(stop))?;
        Ok(Self { own: plan.own, at, shared, readers: BTreeMap::new(), _receiver: receiver, _ticker: ticker })
    }

    /// `local` is the address that stands for the advertised one.
    fn find_paths(&self, plan: &PathPlan, local: Ipv4Addr) {
        self.shared.steer(|steering| steering.follow(plan, local));
    }

    fn paths(&self) -> Option<HostPaths> {
        self.shared.steering.as_ref().map(Steering::report)
    }

    /// Returns whether the tunnel has these addresses.
    pub(crate) fn is_at(&self, own: Ipv4Addr, at: SocketAddrV4) -> bool {
        (self.own, self.at) == (own, at)
    }

    /// Adds or changes a network. `remote` maps endpoints to their hosts.
    pub(crate) fn put(
        &mut self,
        vni: u32,
        tap: &Arc<Tap>,
        remote: &BTreeMap<Ipv4Addr, Ipv4Addr>,
        dual_stack: Option<DualStack>,
        keys: &NetworkKeys,
    ) -> io::Result<()> {
        let before = self.shared.networks.load_full();
        let before = before.get(&vni);
        let reads = self.readers.get(&vni).is_some_and(Worker::is_running);
        let kept = before.filter(|network| reads && Arc::ptr_eq(&network.tap, tap));
        if kept.is_some_and(|network| network.remote == *remote && network.keys == *keys) {
            return Ok(());
        }
        let mut channels = HashMap::new();
        let mut hosts = HashMap::new();
        for (address, peer) in remote {
            let channel = channels.entry(*peer).or_insert_with(|| {
                let known = before.and_then(|network| network.channels.get(peer)).cloned();
                known.unwrap_or_else(|| Arc::new(Channel::new(vni, self.own, *peer)))
            });
            hosts.insert(mac_of(*address), channel.clone());
        }
        let peers: Vec<Arc<Channel>> = channels.values().cloned().collect();
        for channel in &peers {
            channel.use_keys(keys);
        }
        self.replace(
            vni,
            Some(Network { tap: tap.clone(), remote: remote.clone(), keys: keys.clone(), dual_stack, hosts, channels }),
        );
        for channel in peers.iter().filter(|channel| !locked(&channel.sender).knows_peer()) {
            self.shared.send_hello(channel, 0);
        }
        if kept.is_none() {
            self.readers.remove(&vni);
            let shared = self.shared.clone();
            let tap = tap.clone();
            let reader = Worker::start("sealed-send", move |stop| shared.forward_all(vni, &tap, stop))?;
            self.readers.insert(vni, reader);
        }
        Ok(())
    }

    /// Removes all networks but the wanted ones.
    pub(crate) fn retain(&mut self, wanted: impl Fn(u32) -> bool) {
        let gone: Vec<u32> = self.shared.networks.load().keys().copied().filter(|vni| !wanted(*vni)).collect();
        for vni in gone {
            self.replace(vni, None);
            self.readers.remove(&vni);
        }
    }

    fn replace(&self, vni: u32, network: Option<Network>) {
        let mut networks = HashMap::clone(&self.shared.networks.load());
        match network {
            Some(network) => networks.insert(vni, Arc::new(network)),
            None => networks.remove(&vni),
        };
        self.shared.networks.store(Arc::new(networks));
    }
}

/// MTU of the interface with this address.
fn underlay_mtu(host: &Namespace, own: Ipv4Addr) -> io::Result<usize> {
    let index =
        host.links().addresses()?.into_iter().find(|(_, address)| address.addr() == own).map(|(index, _)| index);
    let link = host.links().list()?.into_iter().find(|link| Some(link.index) == index);
    let mtu = link.and_then(|link| usize::try_from(link.mtu).ok()).unwrap_or(UNDERLAY_MTU);
    // IPv6 needs at least this much on any link; with less there would be no room for the tunnel's headers.
    Ok(mtu.max(1280))
}

impl Network {
    /// Answers a question for the MAC of an endpoint on another host.
    fn answer(&self, message: &[u8]) {
        let known = |address: &Ipv4Addr| self.hosts.contains_key(&mac_of(*address));
        if let Some(address) = arp::asked(message).filter(known) {
            let _ = self.tap.write(&arp::answer(message, mac_of(address)));
            return;
        }
        let Some(dual) = self.dual_stack else { return };
        if let Some(address) = nd::asked(message).and_then(|six| dual.ipv4(six)).filter(known) {
            let _ = self.tap.write(&nd::answer(message, mac_of(address)));
        }
    }
}

impl Shared {
    /// Runs a step of the search for paths. Hellos that had no path are sent again, so that no frame is lost for them.
    fn steer(&self, step: impl FnOnce(&Steering)) {
        let Some(steering) = &self.steering else { return };
        step(steering);
        for peer in steering.flush(&self.socket) {
            let networks = self.networks.load();
            let channels = networks.values().filter_map(|network| network.channels.get(&peer.address()));
            for channel in channels.filter(|channel| !locked(&channel.sender).knows_peer()) {
                self.send_hello_now(channel, 0);
            }
        }
    }

    /// Returns `None` while there is no path, and for a peer that is left from before a change of the setting.
    fn destination(&self, peer: Ipv4Addr) -> Option<Destination> {
        let address = SocketAddrV4::new(peer, self.socket.port);
        match (&self.steering, HostNumber::of(peer)) {
            (Some(steering), Some(number)) => steering.destination(number),
            (None, None) => Some(Destination { address, source: None, size: self.size }),
            _ => None,
        }
    }

    /// Forwards frames from the bridge to other hosts, until told to end.
    fn forward_all(&self, vni: u32, tap: &Tap, stop: &EventFd) {
        let mut message = vec![0; LARGEST];
        let mut sealed = Vec::with_capacity(2 * LARGEST);
        loop {
            match tap.read(&mut message) {
                Ok(length) => {
                    if let Some(network) = self.networks.load().get(&vni) {
                        self.forward(network, &message[..length], &mut sealed);
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if !wait(tap, stop) {
                        return;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    tracing::warn!(%error, vni, "could not read from the interface of an encrypted network");
                    return;
                }
            }
        }
    }

    fn forward(&self, network: &Network, message: &[u8], sealed: &mut Vec<u8>) {
        let Some(destination) = message.get(VIRTIO..).and_then(|frame| frame.first_chunk::<6>()) else { return };
        let Some(channel) = network.hosts.get(destination) else {
            network.answer(message);
            return;
        };
        let Some(to) = self.destination(channel.peer) else { return };
        sealed.clear();
        let (done, known_peer) = {
            let mut sender = locked(&channel.sender);
            (sender.seal(message, to.size, sealed), sender.knows_peer())
        };
        if done {
            self.socket.send(sealed, to);
        } else if !known_peer {
            self.send_hello(channel, 0);
        }
    }

    /// Tells the peer this side's association, unless it was told several times just now.
    fn send_hello(&self, channel: &Channel, to: u64) {
        if channel.may_send_hello() {
            self.send_hello_now(channel, to);
        }
    }

    fn send_hello_now(&self, channel: &Channel, to: u64) {
        let Some(destination) = self.destination(channel.peer) else { return };
        let mut hello = Vec::new();
        if locked(&channel.sender).send_hello(to, &mut hello) {
            self.socket.send(&hello, destination);
        }
    }

    /// Receives datagrams from other hosts, until told to end.
    fn receive(&self, stop: &EventFd) {
        let mut buffer = vec![0; 1 << 16];
        loop {
            match self.socket.receive(&mut buffer) {
                Ok((length, size, from)) => match &self.steering {
                    Some(steering) => self.sort(steering, &mut buffer[..length], size, from),
                    None => {
                        let networks = self.networks.load();
                        for datagram in buffer[..length].chunks_mut(size) {
                            self.accept(&networks, datagram, *from.ip());
                        }
                    }
                },
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if !wait(&self.socket, stop) {
                        return;
                    }
                }
                // The error concerns one datagram, or the network that it came over.
                Err(error) => tracing::debug!(%error, "could not receive from encrypted networks"),
            }
        }
    }

    /// Handles labelled datagrams of `size` bytes each. Those with the same label are relayed in one call.
    fn sort(&self, steering: &Steering, mut datagrams: &mut [u8], size: usize, source: SocketAddrV4) {
        let networks = self.networks.load();
        while let Some(label) = datagrams.chunks(size).next().and_then(Label::read) {
            let first = label.bytes();
            let length =
                datagrams.chunks(size).take_while(|datagram| datagram.starts_with(&first)).map(<[u8]>::len).sum();
            let (alike, rest) = datagrams.split_at_mut(length);
            datagrams = rest;
            if label.to != steering.own {
                if let Some(to) = steering.relay(label, source, length) {
                    self.socket.send(alike, Destination { size, ..to });
                }
                continue;
            }
            for datagram in alike.chunks_mut(size) {
                match label.cargo {
                    Cargo::Network => self.accept(&networks, &mut datagram[LABEL..], label.from.address()),
                    Cargo::Ping | Cargo::TlsEnd => self.steer(|steering| steering.receive(label, source, datagram)),
                }
            }
        }
    }

    fn accept(&self, networks: &HashMap<u32, Arc<Network>>, datagram: &mut [u8], from: Ipv4Addr) {
        let network = Header::read(datagram).and_then(|header| networks.get(&header.vni));
        let channel = network.and_then(|network| Some((network, network.channels.get(&from)?)));
        let Some((network, channel)) = channel else { return };
        let mut receiver = locked(&channel.receiver);
        let message = match receiver.open(datagram) {
            Ok(Content::Message(message)) => Some(message),
            Ok(Content::Nothing) => None,
            Ok(Content::NewPeer(peer, message)) => {
                locked(&channel.sender).set_peer(peer);
                self.send_hello_now(channel, name_of(&peer));
                message
            }
            Ok(Content::WrongAssociation(peer)) => {
                self.send_hello(channel, name_of(&peer));
                None
            }
            Ok(Content::PeerRestarted(peer)) => {
                channel.renew(&mut receiver);
                self.send_hello(channel, name_of(&peer));
                return;
            }
            Err(reason) => {
                tracing::trace!(?reason, peer = %channel.peer, "dropped a datagram of an encrypted network");
                None
            }
        };
        if let Some(message) = message {
            let _ = network.tap.write(message);
        }
    }
}
