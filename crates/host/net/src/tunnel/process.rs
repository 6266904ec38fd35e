//! Runs the tunnel of encrypted overlays in a separate process, so that their traffic goes on while the daemon is down
//! (ADR 0035).

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use skep_model::networking::anywhere::{HostPaths, PathPlan};
use skep_model::networking::network::{DualStack, NetworkKeys};
use skep_os::companion::{Companion, Launcher, Service, Sockets, TUNNEL};

use super::{TAP_NAME, Tap, Tunnel};
use crate::link::Namespace;

/// Attempts to open a TAP device that a process which is ending still has, and the delay between them.
const OPEN_ATTEMPTS: u32 = 50;
const OPEN_DELAY: Duration = Duration::from_millis(10);

/// Inputs of the tunnel.
#[derive(Serialize, Deserialize)]
pub(crate) struct TunnelPlan {
    /// The address by which peers know this host.
    pub(crate) own: Ipv4Addr,
    pub(crate) at: SocketAddrV4,
    pub(crate) networks: Vec<SealedNetwork>,
    pub(crate) paths: Option<PathPlan>,
}

impl TunnelPlan {
    /// Paths may lead to any address of this host.
    pub(super) fn bound_at(&self) -> SocketAddrV4 {
        if self.paths.is_some() { SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, self.at.port()) } else { self.at }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SealedNetwork {
    pub(crate) vni: u32,
    pub(crate) device: Device,
    /// Endpoints on other hosts, and their hosts.
    pub(crate) remote: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// Both subnets of a network with IPv6.
    pub(crate) dual_stack: Option<(Ipv4Net, Ipv6Net)>,
    pub(crate) keys: NetworkKeys,
}

/// The TAP interface of an overlay.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Device {
    pub(crate) namespace: PathBuf,
    /// Inode of the namespace. With `index` it tells the interface from an earlier one of the same name.
    pub(crate) inode: u64,
    pub(crate) index: u32,
}

impl Device {
    fn name(&self) -> String {
        format!("tap {} {}", self.inode, self.index)
    }

    fn open(&self) -> io::Result<Tap> {
        let namespace = Namespace::open(&self.namespace)?;
        let mut attempts = 1..OPEN_ATTEMPTS;
        let tap = loop {
            match Tap::open(&namespace, TAP_NAME) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy && attempts.next().is_some() => {
                    std::thread::sleep(OPEN_DELAY);
                }
                opened => break opened?,
            }
        };
        // The query makes the kernel tell the bridge that the device has a carrier.
        namespace.links().index(TAP_NAME)?;
        Ok(tap)
    }
}

fn socket_name(at: SocketAddrV4) -> String {
    format!("udp {at}")
}

/// The tunnel with its devices, as its process runs it.
pub struct TunnelService {
    host: Namespace,
    tunnel: Option<Tunnel>,
    /// By [`Device::name`].
    taps: BTreeMap<String, Arc<Tap>>,
}

impl TunnelService {
    pub fn new(host: Namespace) -> Self {
        Self { host, tunnel: None, taps: BTreeMap::new() }
    }

    fn follow(&mut self, plan: &TunnelPlan, mut inherited: Sockets) -> io::Result<()> {
        let mut inherit = |name: &str| inherited.remove(name).and_then(Arc::into_inner);
        self.taps.retain(|name, _| plan.networks.iter().any(|network| network.device.name() == *name));
        let tunnel = match self.tunnel.take().filter(|tunnel| tunnel.is_at(plan.own, plan.bound_at())) {
            Some(tunnel) => tunnel,
            None => Tunnel::open(&self.host, plan, inherit(&socket_name(plan.bound_at())))?,
        };
        let tunnel = self.tunnel.insert(tunnel);
        tunnel.retain(|vni| plan.networks.iter().any(|network| network.vni == vni));
        let mut outcome = Ok(());
        for network in &plan.networks {
            let name = network.device.name();
            let known = self.taps.get(&name).cloned().or_else(|| Some(Arc::new(Tap::from(inherit(&name)?))));
            let carried = known.map_or_else(|| network.device.open().map(Arc::new), Ok).and_then(|tap| {
                self.taps.insert(name, tap.clone());
                let dual_stack = network.dual_stack.map(|(subnet, subnet6)| DualStack { subnet, subnet6 });
                tunnel.put(network.vni, &tap, &network.remote, dual_stack, &network.keys)
            });
            outcome = outcome.and(carried);
        }
        if let Some(paths) = &plan.paths {
            tunnel.find_paths(paths, *plan.at.ip());
        }
        outcome
    }

    fn paths(&self) -> Option<HostPaths> {
        self.tunnel.as_ref()?.paths()
    }
}

impl Service for TunnelService {
    fn set(&mut self, inputs: &[u8], sockets: Sockets) -> io::Result<()> {
        // The parser's error could quote a key.
        let plan = serde_json::from_slice(inputs).map_err(|_| io::Error::other("the tunnel's plan is malformed"))?;
        self.follow(&plan, sockets)
    }

    fn ask(&mut self, _question: &[u8]) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(&self.paths())?)
    }

    fn sockets(&self) -> Sockets {
        let taps = self.taps.iter().map(|(name, tap)| (name.clone(), tap.as_fd()));
        let socket = self.tunnel.iter().map(|tunnel| (socket_name(tunnel.at), tunnel.shared.socket.as_fd()));
        taps.chain(socket).filter_map(|(name, open)| Some((name, Arc::new(open.try_clone_to_owned().ok()?)))).collect()
    }

    /// Two tunnels on one socket would keep restarting their peers' associations.
    fn pause(&mut self) {
        self.close();
    }

    fn close(&mut self) {
        self.tunnel = None;
        self.taps.clear();
    }
}

/// The data plane's handle of the tunnel.
pub(crate) enum TunnelHandle {
    /// The tunnel runs in this process and ends with it.
    Here(TunnelService),
    Apart(Companion),
}

impl TunnelHandle {
    pub(crate) fn new(host: &Namespace, launcher: Option<&Launcher>) -> Self {
        match launcher {
            Some(launcher) => Self::Apart(Companion::find(launcher, TUNNEL)),
            None => Self::Here(TunnelService::new(host.clone())),
        }
    }

    pub(crate) fn follow(&mut self, plan: &TunnelPlan) -> io::Result<()> {
        // Assignments from the disk have no keys. The process still has them, and keeps them until a manager answers.
        let lacks_keys = plan.networks.iter().any(|network| network.keys.keys.is_empty());
        match self {
            Self::Here(service) => service.follow(plan, Sockets::new()),
            Self::Apart(companion) if lacks_keys && companion.has_earlier_inputs() => Ok(()),
            Self::Apart(companion) => companion.set(serde_json::to_vec(plan)?, Sockets::new()),
        }
    }

    pub(crate) fn paths(&self) -> Option<HostPaths> {
        match self {
            Self::Here(service) => service.paths(),
            Self::Apart(companion) => serde_json::from_slice(&companion.ask(Vec::new())?).ok()?,
        }
    }

    pub(crate) fn end(&mut self) {
        match self {
            Self::Here(service) => service.close(),
            Self::Apart(companion) => companion.end(),
        }
    }
}
