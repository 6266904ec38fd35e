//! Main loop of a *companion*, a helper process that carries traffic and outlives the daemon. It serves one daemon at a
//! time.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::wire::{self, Message, Sockets};

/// The work of a companion. The process ends after [`Self::finish`].
pub trait Service {
    /// Puts new inputs in force. `sockets` come from the daemon or from the process's predecessor.
    fn set(&mut self, inputs: &[u8], sockets: Sockets) -> io::Result<()>;

    fn ask(&mut self, _question: &[u8]) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns the sockets that a successor needs. Their names must stay the same in all builds.
    fn sockets(&self) -> Sockets;

    /// Stops the work that cannot overlap with a successor's.
    fn pause(&mut self) {}

    /// Frees all ports and devices, because no successor comes.
    fn close(&mut self);

    /// Lets running work end. `is_ended` returns true once the daemon wants no such process on the host.
    fn finish(&mut self, _is_ended: &dyn Fn() -> bool) {}

    /// Time after which the process ends if no daemon has connected.
    fn patience(&self) -> Option<Duration> {
        None
    }
}

/// Runs a companion under this process name. Its standard input is its listening socket.
pub fn serve(name: &std::ffi::CStr, service: &mut dyn Service) -> io::Result<()> {
    // Signals for the daemon's terminal or process group must not reach this process.
    rustix::process::setsid()?;
    rustix::thread::set_name(name)?;
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let bound_at = listener.local_addr()?.as_pathname().map(|path| path.with_extension("sock"));
    // The socket is `<exec root>/companions/NAME.sock`.
    if let Some(socket) = &bound_at
        && let Some((exec_root, name)) = socket.ancestors().nth(2).zip(socket.file_stem())
    {
        crate::crashes::watch(exec_root, &name.to_string_lossy());
    }
    let mut has_inputs = false;
    while is_called(&listener, service.patience())? {
        let (daemon, _) = listener.accept()?;
        let is_over = converse(&daemon, service, &mut has_inputs)?;
        // A process without inputs was left by a daemon that died while starting it.
        if is_over || !has_inputs {
            service.finish(&|| bound_at.as_ref().is_none_or(|path| !path.exists()));
            break;
        }
    }
    Ok(())
}

fn is_called(listener: &UnixListener, patience: Option<Duration>) -> io::Result<bool> {
    let limit = patience.and_then(|time| Timespec::try_from(time).ok());
    let ready = rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(listener, PollFlags::IN)], limit.as_ref()))?;
    Ok(ready > 0)
}

/// Answers one daemon. Returns true if the process must end.
fn converse(daemon: &UnixStream, service: &mut dyn Service, has_inputs: &mut bool) -> io::Result<bool> {
    let mut has_successor = false;
    while let Ok(Message { kind, body, sockets }) = Message::receive(daemon) {
        let mut answer = Message::new(wire::DONE, Vec::new());
        let mut outcome = Ok(Vec::new());
        match kind {
            wire::BUILD => answer.body = format!("{} {}", std::process::id(), wire::build()?).into_bytes(),
            wire::SOCKETS => answer.sockets = service.sockets(),
            wire::HAND_OVER => {
                has_successor = true;
                answer.sockets = service.sockets();
                service.pause();
            }
            wire::END => service.close(),
            wire::SET => {
                *has_inputs = true;
                outcome = service.set(&body, sockets).map(|()| Vec::new());
            }
            wire::ASK => outcome = service.ask(&body),
            _ => outcome = Err(io::ErrorKind::Unsupported.into()),
        }
        match outcome {
            Ok(body) => answer.body.extend(body),
            Err(error) => answer = Message::new(wire::FAILED, error.to_string().into_bytes()),
        }
        let is_sent = answer.send(daemon).is_ok();
        if kind == wire::END || !is_sent {
            return Ok(kind == wire::END || has_successor);
        }
    }
    Ok(has_successor)
}
