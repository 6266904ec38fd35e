//! Tests whether the swarm's ports are open between hosts, before a skep daemon runs. The test watches for arriving
//! packets, so it works even if another process listens on the port.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, UNIX_EPOCH};

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, bind, connect, send, setsockopt, socket,
    sockopt,
};
use skep_os::locked;
use skep_provision::network::{Heard, Port};

const ROUNDS: usize = 4;
const PAUSE: Duration = Duration::from_millis(250);
const DRAIN_LIMIT: Duration = Duration::from_secs(2);
const BUFFER_BYTES: usize = 8 << 20;
/// A UDP packet has these bytes, and then the time at which it was sent.
const MARK: &[u8] = b"skep knock";

/// Its threads end when it is dropped.
#[derive(Default)]
pub(super) struct Listener {
    heard: Arc<Mutex<Heard>>,
    is_wanted: Arc<()>,
    threads: Vec<JoinHandle<()>>,
}

impl Listener {
    pub(super) fn start(ports: &[Port], before_firewall: bool) -> anyhow::Result<Self> {
        let kinds: &[_] = match before_firewall {
            true => &[(AddressFamily::Packet, SockType::Datagram, SockProtocol::EthIp)],
            false => &[
                (AddressFamily::Inet, SockType::Raw, SockProtocol::Tcp),
                (AddressFamily::Inet, SockType::Raw, SockProtocol::Udp),
            ],
        };
        let mut listener = Self::default();
        for (family, kind, protocol) in kinds {
            let raw = UdpSocket::from(socket(*family, *kind, SockFlag::SOCK_CLOEXEC, *protocol)?);
            let _ = setsockopt(&raw, sockopt::RcvBufForce, &BUFFER_BYTES);
            raw.set_read_timeout(Some(PAUSE))?;
            let (heard, is_wanted) = (listener.heard.clone(), Arc::downgrade(&listener.is_wanted));
            let ports = ports.to_vec();
            listener.threads.push(std::thread::spawn(move || note_packets(&raw, &ports, &heard, &is_wanted)));
        }
        Ok(listener)
    }

    /// Includes the packets that have arrived and are not read yet.
    pub(super) fn heard(self) -> Heard {
        drop(self.is_wanted);
        self.threads.into_iter().for_each(|thread| drop(thread.join()));
        locked(&self.heard).clone()
    }
}

fn note_packets(raw: &UdpSocket, ports: &[Port], heard: &Mutex<Heard>, is_wanted: &Weak<()>) {
    let note_next = || {
        let mut packet = [0; 64];
        let Ok(length) = raw.recv(&mut packet) else { return false };
        if let Some(found) = parse(&packet[..length]).filter(|found| ports.contains(&found.1)) {
            let mut heard = locked(heard);
            heard.ports.insert(found);
            if let Some(delay) = delay_ms(&packet[..length]) {
                let shortest = heard.delays_ms.entry(found.0).or_insert(delay);
                *shortest = delay.min(*shortest);
            }
        }
        true
    };
    while is_wanted.strong_count() > 0 {
        note_next();
    }
    let _ = raw.set_nonblocking(true);
    // On a busy host the queue is never empty.
    let began = Instant::now();
    while note_next() && began.elapsed() < DRAIN_LIMIT {}
}

fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis().try_into().unwrap_or(0)
}

fn delay_ms(packet: &[u8]) -> Option<i64> {
    let (start, sent) = packet.split_last_chunk()?;
    start.ends_with(MARK).then(|| now_ms().saturating_sub(i64::from_be_bytes(*sent)))
}

/// Returns the sender of an IPv4 packet, and the port that it goes to.
fn parse(packet: &[u8]) -> Option<(Ipv4Addr, Port)> {
    let sender = Ipv4Addr::from(*packet.get(12..)?.first_chunk::<4>()?);
    let number = u16::from_be_bytes(*packet.get(usize::from(packet[0] & 0xf) * 4 + 2..)?.first_chunk()?);
    match i32::from(packet[9]) {
        nix::libc::IPPROTO_TCP => Some((sender, Port::Tcp(number))),
        nix::libc::IPPROTO_UDP => Some((sender, Port::Udp(number))),
        _ => None,
    }
}

/// A packet that cannot be sent will be missing at its receiver.
pub(super) fn knock(from: Ipv4Addr, to: &[Ipv4Addr], ports: &[Port]) -> anyhow::Result<()> {
    let address = |host, port| SockaddrIn::from(SocketAddrV4::new(host, port));
    for _ in 0..ROUNDS {
        for (host, port) in
            to.iter().filter(|host| **host != from).flat_map(|host| ports.iter().map(move |port| (*host, *port)))
        {
            let (kind, number) = match port {
                Port::Tcp(number) => (SockType::Stream, number),
                Port::Udp(number) => (SockType::Datagram, number),
            };
            let sender = socket(AddressFamily::Inet, kind, SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC, None)?;
            // Behind NAT the address is not the host's own.
            let _ = bind(sender.as_raw_fd(), &address(from, 0));
            let _ = connect(sender.as_raw_fd(), &address(host, number));
            if kind == SockType::Datagram {
                let _ = send(sender.as_raw_fd(), &[MARK, &now_ms().to_be_bytes()].concat(), MsgFlags::empty());
            }
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}
