//! The DNS resolver of one container: its sockets, and the async tasks that serve them.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use skep_model::ContainerId;
use skep_model::monitoring::signals::UnknownNames;
use skep_model::networking::dns::{Answer, Question};
use skep_os::companion::Keeper;
use skep_os::locked;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::forward::{read_message, write_message};
use super::lookups::count_unknown;
use super::{Forwarder, Names, RESOLVER_ADDRESS, Redirect, wire};
use crate::link::Namespace;
use crate::nft::{Family, NftSocket};

/// Time after which an idle TCP connection is closed.
const TCP_IDLE: Duration = Duration::from_secs(10);
/// Limit for TCP connections of one container.
const MAX_TCP: usize = 64;
const DATAGRAM: usize = 4096;
/// Prefix of the names under which the sockets are kept while the daemon restarts. Other builds read the names.
const KEPT_PREFIX: &str = "dns ";

/// Sockets in a container's namespace, to which rules redirect its queries.
pub(crate) struct Sockets {
    udp: UdpSocket,
    tcp: TcpListener,
    redirect: Redirect,
}

impl Sockets {
    /// Blocks. Takes the sockets of an earlier daemon, with the queries that wait in them, or else opens new ones and
    /// replaces its rules.
    pub(crate) fn open(
        namespace: &Namespace,
        container: &ContainerId,
        keeper: &Keeper,
        redirect: Redirect,
    ) -> io::Result<Self> {
        let [udp_name, tcp_name] = ["udp", "tcp"].map(|protocol| format!("{KEPT_PREFIX}{container} {protocol}"));
        if let (Some(udp), Some(tcp)) = (keeper.get(&udp_name), keeper.get(&tcp_name)) {
            let sockets = Self { udp: udp.into(), tcp: tcp.into(), redirect };
            sockets.ports()?.restore_redirect(namespace)?;
            return Ok(sockets);
        }
        let sockets = Self::bind(namespace, redirect)?;
        keeper.keep(&[(&udp_name, sockets.udp.as_fd()), (&tcp_name, sockets.tcp.as_fd())]);
        Ok(sockets)
    }

    /// Blocks. Closes the kept sockets of the containers whose ids `is_gone` accepts.
    pub(crate) fn release(keeper: &Keeper, is_gone: &dyn Fn(&str) -> bool) {
        keeper.release(&|name| {
            name.strip_prefix(KEPT_PREFIX).and_then(|rest| rest.split(' ').next()).is_some_and(is_gone)
        });
    }

    fn bind(namespace: &Namespace, redirect: Redirect) -> io::Result<Self> {
        let sockets = namespace.run(|| -> io::Result<Self> {
            let udp = UdpSocket::bind((RESOLVER_ADDRESS, 0))?;
            let tcp = TcpListener::bind((RESOLVER_ADDRESS, 0))?;
            udp.set_nonblocking(true)?;
            tcp.set_nonblocking(true)?;
            Ok(Self { udp, tcp, redirect })
        })??;
        sockets.ports()?.redirect(&mut NftSocket::open(namespace.fd()).map_err(io::Error::other)?)?;
        Ok(sockets)
    }

    fn ports(&self) -> io::Result<Ports> {
        Ok(Ports {
            udp: self.udp.local_addr()?.port(),
            tcp: self.tcp.local_addr()?.port(),
            redirect: self.redirect.clone(),
        })
    }
}

/// Ports to which a container's queries are redirected.
#[derive(Clone, Debug)]
pub(crate) struct Ports {
    udp: u16,
    tcp: u16,
    redirect: Redirect,
}

impl Ports {
    /// Blocks. Restores the rules if another program has changed or removed them, and then returns true.
    pub(crate) fn restore_redirect(&self, namespace: &Namespace) -> io::Result<bool> {
        let mut nft = NftSocket::open(namespace.fd()).map_err(io::Error::other)?;
        if nft.has(&self.redirect.table(self.udp, self.tcp)).map_err(io::Error::other)? {
            return Ok(false);
        }
        self.redirect(&mut nft).map(|()| true)
    }

    fn redirect(&self, nft: &mut NftSocket) -> io::Result<()> {
        let table = self.redirect.table(self.udp, self.tcp);
        let there = nft.tables(Family::Ip, &table.name).map_err(io::Error::other)?.contains(&table.name);
        let old = there.then(|| self.redirect.placeholder());
        nft.apply(old.as_ref(), &table).map(drop).map_err(io::Error::other)
    }
}

/// A running resolver. When stopped or dropped, it ends and releases the namespace.
pub(crate) struct Resolver {
    ports: Ports,
    unknown_names: Arc<Mutex<UnknownNames>>,
    cancel: CancellationToken,
    tracker: TaskTracker,
}

impl Resolver {
    /// Must be called within the runtime. Queries wait in the sockets until `names_known` has ended.
    pub(crate) fn start(
        sockets: Sockets,
        names: Arc<dyn Names>,
        forwarder: Forwarder,
        names_known: BoxFuture<'static, ()>,
    ) -> io::Result<Self> {
        let ports = sockets.ports()?;
        let cancel = CancellationToken::new();
        let tracker = TaskTracker::new();
        let unknown_names = Arc::<Mutex<UnknownNames>>::default();
        let service = Service {
            unknown_names: Arc::clone(&unknown_names),
            udp: Arc::new(tokio::net::UdpSocket::from_std(sockets.udp)?),
            names,
            forwarder,
            turn: Arc::new(AtomicUsize::new(0)),
            cancel: cancel.clone(),
            tracker: tracker.clone(),
        };
        let tcp = tokio::net::TcpListener::from_std(sockets.tcp)?;
        let serve = async move {
            if service.cancel.run_until_cancelled(names_known).await.is_some() {
                tokio::join!(service.clone().serve_udp(), service.serve_tcp(tcp));
            }
        };
        tracker.spawn(serve.boxed());
        tracker.close();
        Ok(Self { ports, unknown_names, cancel, tracker })
    }

    pub(crate) fn ports(&self) -> Ports {
        self.ports.clone()
    }

    pub(crate) fn unknown_names(&self) -> UnknownNames {
        locked(&self.unknown_names).clone()
    }

    /// Returns once every socket is closed.
    pub(crate) async fn stop(self) {
        self.cancel.cancel();
        self.tracker.wait().await;
    }
}

impl Drop for Resolver {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

#[derive(Clone)]
struct Service {
    udp: Arc<tokio::net::UdpSocket>,
    names: Arc<dyn Names>,
    forwarder: Forwarder,
    unknown_names: Arc<Mutex<UnknownNames>>,
    turn: Arc<AtomicUsize>,
    cancel: CancellationToken,
    tracker: TaskTracker,
}

enum Step {
    Reply(Vec<u8>),
    Forward(Box<wire::ParsedQuery>),
    Ignore,
}

impl Service {
    async fn serve_udp(self) {
        let mut buffer = vec![0; DATAGRAM];
        loop {
            let received = tokio::select! {
                () = self.cancel.cancelled() => return,
                received = self.udp.recv_from(&mut buffer) => received,
            };
            let Ok((length, client)) = received else {
                // This is an ICMP error about an earlier reply. The socket itself is fine.
                tokio::task::yield_now().await;
                continue;
            };
            match self.step(&buffer[..length], false) {
                Step::Reply(bytes) => self.send(&bytes, client).await,
                Step::Forward(asked) => {
                    let service = self.clone();
                    let query = buffer[..length].to_vec();
                    self.tracker.spawn(async move {
                        let reply = service.forward(&query, &asked, false).await;
                        if let Some(reply) = reply {
                            service.send(&reply, client).await;
                        }
                    });
                }
                Step::Ignore => {}
            }
        }
    }

    async fn serve_tcp(self, listener: tokio::net::TcpListener) {
        let slots = Arc::new(Semaphore::new(MAX_TCP));
        loop {
            let accepted = tokio::select! {
                () = self.cancel.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            let (Ok((stream, _)), Ok(slot)) = (accepted, Arc::clone(&slots).try_acquire_owned()) else {
                tokio::task::yield_now().await;
                continue;
            };
            let service = self.clone();
            self.tracker.spawn(async move {
                let _slot = slot;
                tokio::select! {
                    () = service.cancel.cancelled() => {}
                    _ = service.converse(stream) => {}
                }
            });
        }
    }

    async fn converse(&self, mut stream: tokio::net::TcpStream) -> io::Result<()> {
        loop {
            let Ok(read) = tokio::time::timeout(TCP_IDLE, read_message(&mut stream)).await else { return Ok(()) };
            let Some(query) = read? else { return Ok(()) };
            let reply = match self.step(&query, true) {
                Step::Reply(bytes) => Some(bytes),
                Step::Forward(asked) => self.forward(&query, &asked, true).await,
                Step::Ignore => None,
            };
            let Some(reply) = reply else { return Ok(()) };
            write_message(&mut stream, &reply).await?;
        }
    }

    fn step(&self, query: &[u8], over_tcp: bool) -> Step {
        let asked = match wire::parse(query) {
            Ok(asked) => asked,
            Err(Some(reply)) => return Step::Reply(reply),
            Err(None) => return Step::Ignore,
        };
        let answer = self.names.answer(&asked.question());
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        match asked.reply(&answer, turn, over_tcp) {
            Some(reply) => Step::Reply(reply),
            None => Step::Forward(Box::new(asked)),
        }
    }

    /// Returns `None` if the resolver is stopped meanwhile.
    async fn forward(&self, query: &[u8], asked: &wire::ParsedQuery, over_tcp: bool) -> Option<Vec<u8>> {
        tokio::select! {
            () = self.cancel.cancelled() => None,
            reply = self.ask_further(query, asked, over_tcp) => {
                if let Question::A(name) = asked.question() {
                    count_unknown(&mut locked(&self.unknown_names), &name, reply.as_deref());
                }
                Some(reply.unwrap_or_else(|| asked.failure()))
            }
        }
    }

    /// Follows an alias, or else asks the upstream servers.
    async fn ask_further(&self, query: &[u8], asked: &wire::ParsedQuery, over_tcp: bool) -> Option<Vec<u8>> {
        let servers = self.names.upstreams();
        let target = match self.names.answer(&asked.question()) {
            Answer::Alias(target) => target,
            Answer::Forward => return self.forwarder.ask(query, asked.id(), &servers, over_tcp).await,
            meanwhile_known => return asked.reply(&meanwhile_known, 0, over_tcp),
        };
        let query = asked.redirected(&target)?;
        let found = match self.step(&query, over_tcp) {
            Step::Reply(found) => found,
            Step::Forward(_) => self.forwarder.ask(&query, asked.id(), &servers, over_tcp).await?,
            Step::Ignore => return None,
        };
        asked.reply_with_alias(&target, &found, over_tcp)
    }

    async fn send(&self, reply: &[u8], client: SocketAddr) {
        if let Err(error) = self.udp.send_to(reply, client).await {
            tracing::debug!(%error, "could not send a DNS reply to a container");
        }
    }
}
