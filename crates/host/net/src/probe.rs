//! The network probes of `skep doctor`. They find out which packets get from host to host, and which features this
//! kernel lacks.
//!
//! A test datagram counts as received once it has passed this host's firewall. The probe listens on a raw socket, which
//! sees the datagram even if another process has bound the port. A datagram to a VXLAN port carries a VXLAN id that no
//! network has, so the kernel drops the datagram after the probe has seen it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket, sockopt};
use skep_model::ContainerId;
use skep_model::networking::anywhere::HOSTS_SUBNET;
use skep_model::networking::doctor::{Feature, Finding, ProbeReport, ProbeRequest};
use skep_model::nodes::kernel::{self, DisabledFeatures, KernelFeature};
use skep_model::worker::sandbox::{EndpointRequest, NetworkMode, SandboxRequest};
use skep_os::blocking;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;

use crate::balance::Balancers;
use crate::bridge::DEFAULT_NETWORK;
use crate::host::Host;
use crate::link::{Namespace, Vxlan};
use crate::nft::{Family, NftError, NftSocket, Ownership, Table};

/// Times after the request at which datagrams are sent. Several, because other hosts may not be listening yet.
const SENDING: [Duration; 3] = [Duration::from_millis(400), Duration::from_millis(800), Duration::from_millis(1200)];
/// Time after the request at which listening ends.
const LISTENING: Duration = Duration::from_millis(1800);
const CONNECTING: Duration = Duration::from_millis(1500);
const BUFFER: usize = 4 << 20;
/// VXLAN header with an id that no network gets.
const VXLAN: [u8; 8] = [8, 0, 0, 0, 0xff, 0xff, 0xff, 0];
const MAGIC: u32 = 0x736b_6470;
const IP_AND_UDP: u16 = 28;
/// Bytes that each datagram needs: VXLAN header, magic number, token, sender, size.
const HEADER_LENGTH: usize = VXLAN.len() + 4 + 8 + 2 + 2;

type HostsNamespace = watch::Receiver<Option<Arc<OwnedFd>>>;

/// Name and MTU of the interface that holds this address.
pub(crate) fn underlay(host: &Namespace, address: Ipv4Addr) -> io::Result<Option<(String, u32)>> {
    let holder = host.links().addresses()?.into_iter().find(|(_, net)| net.addr() == address);
    let Some((index, _)) = holder else { return Ok(None) };
    Ok(host.links().list()?.into_iter().find(|link| link.index == index).map(|link| (link.name, link.mtu)))
}

/// Runs the requested checks from the local address `own`. Takes about two seconds.
pub(crate) async fn run(
    host: Namespace,
    hosts_network: HostsNamespace,
    own: Option<Ipv4Addr>,
    scratch: std::path::PathBuf,
    request: ProbeRequest,
) -> ProbeReport {
    let begun = Instant::now();
    let connections = connect_all(&request.tcp, hosts_network);
    let asked = request.clone();
    let listened = blocking(move || listen(&asked, begun));
    let asked = request.clone();
    let sent = blocking(move || own.map_or(Ok(()), |own| send(&asked, own, begun)));
    let is_routine = request.is_routine;
    let looked = blocking(move || {
        if is_routine {
            return (None, BTreeSet::from_iter(lacks_tap()));
        }
        let link = own.and_then(|own| underlay(&host, own).ok().flatten());
        (link, lacks(&scratch))
    });
    let (refused, heard, sent, (link, lacks)) = tokio::join!(connections, listened, sent, looked);
    let (heard, blind) = match heard.and_then(|heard| sent.map(|()| heard)) {
        Ok(heard) => (heard, None),
        Err(error) => (BTreeSet::new(), Some(format!("could not send or capture packets: {error}"))),
    };
    let (link, link_mtu) = link.map_or((String::new(), None), |(name, mtu)| (name, Some(mtu)));
    ProbeReport { link, link_mtu, lacks, refused, heard, blind, ..ProbeReport::default() }
}

pub(crate) fn is_on_hosts_network(address: SocketAddr) -> bool {
    matches!(address, SocketAddr::V4(address) if HOSTS_SUBNET.contains(address.ip()))
}

async fn connect_to(address: SocketAddr, mut hosts_network: HostsNamespace) -> io::Result<TcpStream> {
    if !is_on_hosts_network(address) {
        return TcpStream::connect(address).await;
    }
    let namespace = hosts_network.wait_for(Option::is_some).await.ok().and_then(|namespace| namespace.clone());
    let namespace = namespace.ok_or(io::ErrorKind::NetworkUnreachable)?;
    let socket = blocking(move || Namespace::from_fd(namespace)?.run(TcpSocket::new_v4)?).await?;
    socket.connect(address).await
}

async fn connect_all(addresses: &[(u16, SocketAddr)], hosts_network: HostsNamespace) -> BTreeMap<SocketAddr, String> {
    let connect = async |address: SocketAddr| {
        // The setting may have been turned on a moment ago, and the peer may not listen yet.
        if is_on_hosts_network(address) {
            tokio::time::sleep(SENDING[0]).await;
        }
        let refused = match tokio::time::timeout(CONNECTING, connect_to(address, hosts_network.clone())).await {
            Ok(Ok(_)) => return None,
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => "refused".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer".to_owned(),
        };
        Some((address, refused))
    };
    let all = addresses.iter().map(|(_, address)| connect(*address));
    futures_util::future::join_all(all).await.into_iter().flatten().collect()
}

/// Reports a problem if a container cannot reach an address that this host itself reaches. Creates a temporary sandbox.
pub(crate) async fn check_way_out(host: &Arc<Host>, to: SocketAddr) -> Option<Finding> {
    if !host.config.default_bridge {
        return None;
    }
    let id = ContainerId::from_bits([rand::random(), rand::random()]);
    let name = "skep-network-doctor".to_owned();
    let request = SandboxRequest {
        container_id: id.clone(),
        hostname: name.clone(),
        container_name: name,
        domainname: String::new(),
        mode: NetworkMode::Private,
        is_task: false,
        is_pod: false,
        is_sealed: false,
        endpoints: vec![EndpointRequest { network: DEFAULT_NETWORK.to_owned(), ..EndpointRequest::default() }],
        publish: Vec::new(),
        dns: Vec::new(),
        dns_search: Vec::new(),
        dns_options: Vec::new(),
        extra_hosts: Vec::new(),
    };
    let sandbox = host.setup(&request).await;
    let connect = move |namespace: io::Result<Namespace>| {
        namespace.and_then(|there| there.run(|| std::net::TcpStream::connect_timeout(&to, CONNECTING).map(drop))?)
    };
    let from_both = move |netns: &Path| (connect(Namespace::current()), connect(Namespace::open(netns)));
    let ails = |says: String, advice: &str| Some(Finding { wrong: true, says, advice: advice.to_owned() });
    let found = match sandbox.map(|sandbox| sandbox.netns) {
        Ok(None) => None,
        Ok(Some(netns)) => match blocking(move || from_both(&netns)).await {
            (Ok(()), Err(error)) => ails(
                format!("containers cannot reach {to}, although this host can ({error})"),
                "Look at the other findings for this host; `nft list ruleset` and `iptables -S FORWARD` show its rules.",
            ),
            _ => None,
        },
        Err(error) => ails(format!("no container can be connected to network {DEFAULT_NETWORK}: {error}"), ""),
    };
    if let Err(error) = host.teardown(&id).await {
        tracing::warn!(%error, "could not remove the doctor's temporary sandbox");
    }
    found
}

fn datagram(request: &ProbeRequest, size: u16) -> Vec<u8> {
    let mut bytes = VXLAN.to_vec();
    bytes.extend(MAGIC.to_be_bytes());
    bytes.extend(request.token.to_be_bytes());
    bytes.extend(request.own.to_be_bytes());
    bytes.extend(size.to_be_bytes());
    bytes.resize(usize::from(size.saturating_sub(IP_AND_UDP)).max(HEADER_LENGTH), 0);
    bytes
}

/// Size of the smallest datagram, with its headers.
const SMALL: u16 = 100;

fn send(request: &ProbeRequest, own: Ipv4Addr, begun: Instant) -> io::Result<()> {
    let socket = UdpSocket::bind((own, 0))?;
    crate::sys::forbid_fragments(&socket)?;
    for at in SENDING {
        std::thread::sleep((begun + at).saturating_duration_since(Instant::now()));
        let others = request.hosts.iter().enumerate().filter(|(place, _)| *place != usize::from(request.own));
        for (_, host) in others {
            for (index, port) in request.udp.iter().enumerate() {
                let sizes = if index == 0 { &request.sizes[..] } else { &[] };
                for size in std::iter::once(&SMALL).chain(sizes) {
                    // A datagram that cannot be sent will be missing at its receiver.
                    let _ = socket.send_to(&datagram(request, *size), (*host, *port));
                }
            }
        }
    }
    Ok(())
}

fn listen(request: &ProbeRequest, begun: Instant) -> io::Result<BTreeSet<(u16, u16, u16)>> {
    let raw = socket(AddressFamily::Inet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Udp)?;
    crate::sys::only_udp_with(&raw, VXLAN.len(), MAGIC)?;
    let _ = setsockopt(&raw, sockopt::RcvBufForce, &BUFFER);
    // The type only matters for binding: `recv` works on any datagram socket.
    let socket = UdpSocket::from(raw);
    let mut heard = BTreeSet::new();
    let mut packet = vec![0; usize::from(u16::MAX)];
    loop {
        let left = (begun + LISTENING).saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(heard);
        }
        socket.set_read_timeout(Some(left))?;
        match socket.recv(&mut packet) {
            Ok(length) => heard.extend(parse_packet(request, &packet[..length])),
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Sender, port and size of a datagram; `None` if it belongs to another request.
fn parse_packet(request: &ProbeRequest, packet: &[u8]) -> Option<(u16, u16, u16)> {
    let udp = packet.get(usize::from(packet.first()? & 0xf) * 4..)?;
    let payload = udp.get(8 + VXLAN.len()..)?;
    let number = |at: usize| Some(u16::from_be_bytes(payload.get(at..at + 2)?.try_into().ok()?));
    let ours = payload.get(..4)? == MAGIC.to_be_bytes() && payload.get(4..12)? == request.token.to_be_bytes();
    let port = u16::from_be_bytes(udp.get(2..4)?.try_into().ok()?);
    ours.then_some(())?;
    Some((number(12)?, port, number(14)?))
}

/// Features that this kernel lacks. Blocks; needs root.
pub fn missing_features() -> BTreeSet<Feature> {
    lacks(&std::env::temp_dir().join(format!("skep-probe-{}", std::process::id())))
}

/// Names of the features that this kernel lacks and those that are switched off. Blocks.
pub(crate) fn missing_names(scratch: &Path, without: &DisabledFeatures) -> BTreeSet<&'static str> {
    let lacks = lacks(scratch);
    let needed = [(Feature::Tap, kernel::TUN), (Feature::Vxlan, kernel::VXLAN)];
    let mut missing: BTreeSet<&str> =
        needed.into_iter().filter(|(feature, _)| lacks.contains(feature)).map(|(_, name)| name).collect();
    let Ok(namespace) = Namespace::create(scratch) else { return missing };
    let _ = Namespace::delete(scratch);
    let has_owners = || {
        let mut socket = NftSocket::open(namespace.fd())?;
        socket.apply(None, &Table::new(Family::Ip, "probe", Ownership::Ours))?;
        Ok::<_, NftError>(socket.has_ownership())
    };
    let optional = [
        (KernelFeature::NetfilterEgress, crate::ingress::task::probe(&namespace, "lo", true).is_ok()),
        (KernelFeature::NftablesOwner, has_owners().unwrap_or(false)),
    ];
    let optional = optional.into_iter().filter(|(feature, is_there)| !is_there || without.contains(*feature));
    missing.extend(optional.map(|(feature, _)| feature.name()));
    missing
}

fn lacks_tap() -> Option<Feature> {
    std::fs::File::open("/dev/net/tun").is_err().then_some(Feature::Tap)
}

/// Tries the features in a temporary namespace.
fn lacks(scratch: &Path) -> BTreeSet<Feature> {
    let mut lacks = BTreeSet::new();
    let filesystems = std::fs::read_to_string("/proc/filesystems").unwrap_or_default();
    if !filesystems.lines().any(|line| line.trim_start_matches("nodev").trim() == "overlay") {
        lacks.insert(Feature::Overlayfs);
    }
    lacks.extend(lacks_tap());
    let Ok(namespace) = Namespace::create(scratch) else { return lacks };
    let _ = Namespace::delete(scratch);
    let vxlan = Vxlan { name: "vx-probe", vni: 1, port: 4789, local: None, mtu: 1450, proxy: true, namespace: None };
    if namespace.links().add_vxlan(&vxlan).is_err() {
        lacks.insert(Feature::Vxlan);
    }
    let mut table = Table::new(Family::Ip, "probe", Ownership::Shared);
    Balancers::<Ipv4Addr>::prepare(&mut table);
    let ring = vec![Ipv4Addr::LOCALHOST, Ipv4Addr::new(127, 0, 0, 2)].into();
    Balancers::new(0).update(&mut table, &[(Ipv4Addr::LOCALHOST, &ring)].into());
    let made = NftSocket::open(namespace.fd()).and_then(|mut socket| socket.apply(None, &table));
    if made.is_err() {
        lacks.insert(Feature::Nftables);
    }
    if crate::ingress::task::probe(&namespace, "lo", false).is_err() {
        lacks.insert(Feature::WayBack);
    }
    lacks
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nft::{Chain, ChainType, Hook, HookPoint, Rule};

    #[test]
    fn packets_of_another_probe_are_ignored() {
        let request = ProbeRequest { token: 7, own: 3, ..ProbeRequest::default() };
        let mut packet = vec![0x45];
        packet.resize(20, 0);
        packet.extend([0x30, 0x39, 0x12, 0xb5, 0, 0, 0, 0]);
        packet.extend(datagram(&request, 1400));
        assert_eq!((packet.len(), parse_packet(&request, &packet)), (1400, Some((3, 4789, 1400))));
        let other = ProbeRequest { token: 8, ..request };
        assert_eq!(parse_packet(&other, &packet), None);
        assert_eq!(parse_packet(&other, &packet[..30]), None);
    }

    #[tokio::test]
    async fn packets_that_the_firewall_drops_do_not_count_as_received() {
        let folder = std::env::temp_dir().join(format!("skep-probe-{}", std::process::id()));
        let namespace = Namespace::create(&folder.join("host")).unwrap();
        let run_there = |request: ProbeRequest| {
            let (namespace, scratch) = (namespace.clone(), folder.join("scratch"));
            // The namespace plays both hosts: it has both addresses.
            blocking(move || {
                namespace
                    .clone()
                    .run(|| {
                        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                        // Threads for blocking work are started by this thread, and so are in the same namespace.
                        runtime.block_on(run(
                            namespace,
                            watch::channel(None).1,
                            Some(Ipv4Addr::LOCALHOST),
                            scratch,
                            request,
                        ))
                    })
                    .unwrap()
            })
        };
        let own = Ipv4Addr::LOCALHOST;
        let request = ProbeRequest {
            token: 9,
            own: 0,
            hosts: vec![own, Ipv4Addr::new(127, 0, 0, 2)],
            tcp: vec![(1, "127.0.0.2:2377".parse().unwrap())],
            udp: vec![4789, 4790],
            sizes: vec![1500],
            is_routine: false,
        };
        let report = run_there(request.clone()).await;
        assert_eq!(report.heard, [(0, 4789, 100), (0, 4789, 1500), (0, 4790, 100)].into());
        assert_eq!(report.refused.into_values().collect::<Vec<_>>(), ["refused"]);
        assert_eq!((report.link.as_str(), report.blind), ("lo", None));
        let mut table = Table::new(Family::Ip, "closed", Ownership::Shared);
        let drop = Rule::new().l4proto(17).destination_port(4789).verdict(crate::nft::Verdict::Drop);
        table.chain("in", Chain::base(Hook::new(ChainType::Filter, HookPoint::Input, 0), vec![drop]));
        NftSocket::open(namespace.fd()).unwrap().apply(None, &table).unwrap();
        let report = run_there(request).await;
        assert_eq!(report.heard, [(0, 4790, 100)].into());
        Namespace::delete(&folder.join("host")).unwrap();
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
