//! Listens on one address, and hands new connections to the proxy's threads in turn. If a container publishes the same
//! port, the listener releases the port, and binds it again once it is free.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{self};
use skep_os::locked;
use skep_routes::settings::Side;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::connection;
use crate::table::LiveTable;
use crate::upstream::{Sockets, backend};

const RETRY: Duration = Duration::from_secs(3);
/// Time after which a client that reads nothing of a response is disconnected.
const SEND_TIMEOUT_MILLIS: u32 = 300_000;

/// State that all listeners share.
pub(crate) struct Shared {
    pub(crate) live: LiveTable,
    pub(crate) sockets: Arc<dyn Sockets>,
    /// Limit of open client connections: each holds one permit.
    pub(crate) slots: Arc<Semaphore>,
}

pub(crate) struct Listener {
    entry_point: String,
    address: SocketAddr,
    side: Side,
    shared: Arc<Shared>,
    socket: Mutex<Result<Arc<OwnedFd>, io::ErrorKind>>,
    /// Ends the accepting.
    leaving: CancellationToken,
    /// Makes each connection close after its current requests.
    closing: CancellationToken,
}

impl Listener {
    /// Starts a listener. If the address is free, clients can connect as soon as this returns.
    pub(crate) fn start(
        entry_point: String,
        address: SocketAddr,
        side: Side,
        shared: Arc<Shared>,
        threads: &[Handle],
    ) -> Arc<Self> {
        let socket = Mutex::new(Err(io::ErrorKind::NotConnected));
        let closing = CancellationToken::new();
        let leaving = closing.child_token();
        let listener = Arc::new(Self { entry_point, address, side, shared, socket, leaving, closing });
        listener.listen();
        threads[0].spawn(listener.leaving.clone().run_until_cancelled_owned(listener.clone().run(threads.to_vec())));
        listener
    }

    /// Frees the address at once.
    pub(crate) fn close(&self) {
        self.closing.cancel();
        if let Ok(socket) = &*locked(&self.socket) {
            let _ = net::shutdown(socket, net::Shutdown::Read);
        }
    }

    /// Stops accepting. The socket goes on listening in any other process that has it.
    pub(crate) fn leave(&self) {
        self.leaving.cancel();
        *locked(&self.socket) = Err(io::ErrorKind::NotConnected);
    }

    pub(crate) fn close_connections(&self) {
        self.closing.cancel();
    }

    pub(crate) fn failure(&self) -> Option<io::ErrorKind> {
        locked(&self.socket).as_ref().err().copied()
    }

    fn bind(&self) -> io::Result<Arc<OwnedFd>> {
        self.shared.sockets.bind(self.address, self.side != Side::Public)
    }

    fn listen(&self) {
        // Connections inherit the options.
        let socket = self.bind().and_then(|socket| {
            backend::tune(&socket)?;
            net::sockopt::set_tcp_user_timeout(&socket, SEND_TIMEOUT_MILLIS)?;
            Ok(net::listen(&socket, 4096).map(|()| socket)?)
        });
        match &socket {
            Ok(_) => tracing::info!(address = %self.address, "the proxy listens"),
            Err(error) => tracing::warn!(address = %self.address, %error, "the proxy cannot listen, and keeps trying"),
        }
        *locked(&self.socket) = socket.map_err(|error| error.kind());
    }

    async fn run(self: Arc<Self>, threads: Vec<Handle>) {
        loop {
            let bound = locked(&self.socket).clone().ok();
            let socket = bound.and_then(|bound| TcpListener::from_std(bound.try_clone().ok()?.into()).ok());
            if let Some(socket) = socket {
                self.accept(&socket, &threads).await;
                // `close` shuts the socket down, too.
                if self.closing.is_cancelled() {
                    return;
                }
                tracing::warn!(address = %self.address, "the proxy gave its port to a container");
                *locked(&self.socket) = Err(io::ErrorKind::AddrInUse);
            }
            // The port must be free twice in a row, so that its owner can restart.
            let mut times_free = 0;
            while times_free < 2 {
                sleep(RETRY).await;
                times_free = if self.bind().is_ok() { times_free + 1 } else { 0 };
            }
            self.listen();
        }
    }

    /// Accepts connections until the socket is shut down, which happens when a container needs the port.
    async fn accept(&self, socket: &TcpListener, threads: &[Handle]) {
        for thread in threads.iter().cycle() {
            let stream = match socket.accept().await.and_then(|(stream, _)| stream.into_std()) {
                Ok(stream) => stream,
                Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => return,
                Err(error) => {
                    tracing::debug!(address = %self.address, %error, "cannot accept a connection");
                    sleep(Duration::from_millis(10)).await;
                    continue;
                }
            };
            let Ok(slot) = self.shared.slots.clone().acquire_owned().await else { return };
            let live = self.shared.live.clone();
            let entry_point = self.entry_point.clone();
            let closing = self.closing.child_token();
            let serve = async move {
                let served = connection::serve(TcpStream::from_std(stream)?, live, entry_point, slot, closing).await;
                served.inspect_err(|error| tracing::debug!(%error, "a connection to the proxy ended"))
            };
            thread.spawn(serve);
        }
    }
}
