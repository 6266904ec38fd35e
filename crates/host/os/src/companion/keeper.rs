//! A helper process that keeps copies of the daemon's listening sockets open while the daemon restarts. It reads
//! nothing from them: connections and datagrams wait in the kernel until the next daemon has taken the sockets back.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::client::{Companion, Launcher};
use super::service::Service;
use super::wire::Sockets;
use crate::locked;

/// Time without a daemon after which the sockets are closed. The daemon was stopped then, not restarted, so clients
/// should be refused, and other programs may have the ports.
const PATIENCE: Duration = Duration::from_secs(60);

/// The process's side.
#[derive(Default)]
pub struct KeptSockets(Sockets);

impl Service for KeptSockets {
    fn set(&mut self, _: &[u8], sockets: Sockets) -> io::Result<()> {
        self.0 = sockets;
        Ok(())
    }

    fn sockets(&self) -> Sockets {
        self.0.clone()
    }

    fn close(&mut self) {
        self.0.clear();
    }

    fn patience(&self) -> Option<Duration> {
        Some(PATIENCE)
    }
}

/// The daemon's side. All calls block. The default one keeps nothing.
#[derive(Clone, Debug, Default)]
pub struct Keeper(Option<Arc<(Companion, Mutex<Sockets>)>>);

impl Keeper {
    /// Takes over the sockets of an earlier daemon.
    pub fn find(launcher: &Launcher) -> Self {
        let companion = Companion::find(launcher, super::KEEPER);
        let sockets = Mutex::new(companion.sockets());
        Self(Some(Arc::new((companion, sockets))))
    }

    /// Returns a copy of a kept socket.
    pub fn get(&self, name: &str) -> Option<OwnedFd> {
        locked(&self.0.as_ref()?.1).get(name)?.try_clone().ok()
    }

    /// Keeps these sockets open. A failure is only logged, since the sockets work as long as the daemon runs.
    pub fn keep(&self, added: &[(&str, BorrowedFd<'_>)]) {
        self.change(&|sockets| {
            let before = sockets.len();
            for (name, socket) in added {
                if !sockets.contains_key(*name)
                    && let Ok(copy) = socket.try_clone_to_owned()
                {
                    sockets.insert((*name).to_owned(), Arc::new(copy));
                }
            }
            sockets.len() != before
        });
    }

    /// Closes the kept sockets with these names. The process ends with the last one.
    pub fn release(&self, is_unwanted: &dyn Fn(&str) -> bool) {
        self.change(&|sockets| sockets.extract_if(.., |name, _| is_unwanted(name)).count() > 0);
    }

    /// Gives the sockets to a process of this build that is started again if it dies. Called once after a start.
    pub fn renew(&self) {
        self.change(&|_| true);
    }

    /// `edit` returns true if the process must get the sockets again.
    fn change(&self, edit: &dyn Fn(&mut Sockets) -> bool) {
        let Some((companion, sockets)) = self.0.as_deref() else { return };
        let mut sockets = locked(sockets);
        if !edit(&mut sockets) {
            return;
        }
        if sockets.is_empty() {
            companion.end();
        } else if let Err(error) = companion.set(Vec::new(), sockets.clone()) {
            tracing::warn!(%error, "cannot keep sockets open: a restart of the daemon will close them");
        }
    }
}
