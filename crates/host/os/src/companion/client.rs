//! The daemon's handle of a *companion*, a helper process that carries traffic and outlives the daemon.
//!
//! The handle finds the running process, or starts one. It replaces a process that has died, or that belongs to another
//! build of skep.

use std::fs::DirBuilder;
use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, Signal, kill_process};

use super::wire::{self, Message, Sockets};
use crate::locked;

/// Time limit for an answer. A process that exceeds it is killed and replaced.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which the daemon waits for the exit of a process that it has ended. One that is busy exits later.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay before a dead process is replaced, so that one that keeps dying does not occupy a core.
const RESTART_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Settings for starting the companions of one daemon.
#[derive(Clone, Debug)]
pub struct Launcher {
    pub exec_root: PathBuf,
    /// Arguments that follow `companion NAME`.
    pub arguments: Vec<String>,
    /// Moves a process out of the daemon's cgroup. It gets the pid and `cgroup_parent`.
    pub place: fn(i32, &str),
    pub cgroup_parent: String,
}

impl Launcher {
    /// Returns the path of a socket in the companions' folder.
    pub fn socket(&self, name: &str) -> PathBuf {
        self.exec_root.join("companions").join(format!("{name}.sock"))
    }

    /// Listens at a path in the companions' folder, in place of any earlier socket.
    pub fn listen(path: &Path) -> io::Result<UnixListener> {
        if let Some(folder) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        }
        let _ = std::fs::remove_file(path);
        UnixListener::bind(path)
    }
}

/// Handle of one companion. All calls block. Dropping it leaves the process running.
#[derive(Clone)]
pub struct Companion(Arc<Shared>);

struct Shared {
    name: &'static str,
    launcher: Launcher,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    process: Option<Process>,
    /// The last inputs. A replacement of a dead process gets them.
    inputs: Option<Message>,
    /// True if `process` has accepted `inputs`.
    is_in_force: bool,
}

struct Process {
    connection: Arc<UnixStream>,
    /// `None` until the process has answered.
    pid: Option<Pid>,
    is_own_build: bool,
}

impl std::fmt::Debug for Companion {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.0.name)
    }
}

impl Companion {
    /// Connects to the process that an earlier daemon has left, if there is one. Starts none.
    pub fn find(launcher: &Launcher, name: &'static str) -> Self {
        let companion = Self(Arc::new(Shared { name, launcher: launcher.clone(), state: Mutex::default() }));
        let mut state = locked(&companion.0.state);
        state.process = UnixStream::connect(launcher.socket(name)).and_then(Process::greet).ok();
        if let Some(process) = &state.process
            && let Err(error) = companion.watch(process, None)
        {
            tracing::warn!(%error, process = name, "cannot watch a companion process");
        }
        drop(state);
        companion
    }

    pub fn launcher(&self) -> &Launcher {
        &self.0.launcher
    }

    pub fn is_running(&self) -> bool {
        locked(&self.0.state).process.is_some()
    }

    /// Returns true if the next inputs will replace the running process.
    pub fn is_of_other_build(&self) -> bool {
        locked(&self.0.state).process.as_ref().is_some_and(|process| !process.is_own_build)
    }

    /// Returns true if the process still runs with the inputs of an earlier daemon.
    pub fn has_earlier_inputs(&self) -> bool {
        let state = locked(&self.0.state);
        state.process.is_some() && state.inputs.is_none()
    }

    /// Puts inputs in force. Starts a process if there is none of this build.
    pub fn set(&self, body: Vec<u8>, sockets: Sockets) -> io::Result<()> {
        let mut state = locked(&self.0.state);
        let is_same = |last: &Message| last.body == body && last.sockets.is_empty() && sockets.is_empty();
        if state.is_in_force && state.process.is_some() && state.inputs.as_ref().is_some_and(is_same) {
            return Ok(());
        }
        state.inputs = Some(Message { kind: wire::SET, body, sockets });
        self.send_inputs(&mut state)
    }

    /// Sends a change of the inputs as a question, and appends it to the inputs that a restarted process gets. After an
    /// error the caller must set all inputs.
    pub fn amend(&self, change: Vec<u8>) -> io::Result<()> {
        let mut state = locked(&self.0.state);
        let question = Message::new(wire::ASK, change);
        let process = state.process.as_ref().filter(|process| process.is_own_build && state.is_in_force);
        let answer = process.ok_or(io::ErrorKind::NotConnected)?.call(&question)?;
        if answer.kind != wire::DONE {
            return Err(io::Error::other(String::from_utf8_lossy(&answer.body)));
        }
        state.inputs.iter_mut().for_each(|inputs| inputs.body.extend(&question.body));
        Ok(())
    }

    /// Returns the process's answer, or `None` if no process of this build gives one.
    pub fn ask(&self, question: Vec<u8>) -> Option<Vec<u8>> {
        let state = locked(&self.0.state);
        let process = state.process.as_ref().filter(|process| process.is_own_build)?;
        let answer = process.call(&Message::new(wire::ASK, question)).ok()?;
        (answer.kind == wire::DONE).then_some(answer.body)
    }

    /// Returns copies of the process's sockets.
    pub fn sockets(&self) -> Sockets {
        let state = locked(&self.0.state);
        let answer = state.process.as_ref().map(|process| process.call(&Message::new(wire::SOCKETS, Vec::new())));
        answer.and_then(Result::ok).map(|answer| answer.sockets).unwrap_or_default()
    }

    /// Ends the process, if there is one. Its ports and devices are free when this returns.
    pub fn end(&self) {
        let mut state = locked(&self.0.state);
        let Some(process) = std::mem::take(&mut *state).process else { return };
        let _ = std::fs::remove_file(self.0.launcher.socket(self.0.name));
        if process.call(&Message::new(wire::END, Vec::new())).is_ok() {
            let _ = process.connection.set_read_timeout(Some(EXIT_TIMEOUT));
            let _ = Message::receive(&process.connection);
        }
    }

    fn send_inputs(&self, state: &mut State) -> io::Result<()> {
        state.is_in_force = false;
        let Some(inputs) = &state.inputs else { return Ok(()) };
        let own = state.process.as_ref().filter(|process| process.is_own_build);
        let answer = match own.map(|process| process.call(inputs)) {
            Some(Ok(answer)) => answer,
            Some(Err(_)) | None => self.start(&mut state.process, inputs.clone())?,
        };
        state.is_in_force = answer.kind == wire::DONE;
        if state.is_in_force { Ok(()) } else { Err(io::Error::other(String::from_utf8_lossy(&answer.body))) }
    }

    /// Starts a process in place of `current`, and returns its answer to the inputs. If it does not start, `current`
    /// goes on.
    fn start(&self, current: &mut Option<Process>, mut inputs: Message) -> io::Result<Message> {
        let Shared { name, launcher, .. } = &*self.0;
        let path = launcher.socket(name);
        let provisional = path.with_extension("new");
        let started = self.spawn(&provisional);
        let process =
            started.map_err(|error| io::Error::new(error.kind(), format!("start the process skep-{name}: {error}")))?;
        std::fs::rename(&provisional, &path)?;
        // The predecessor retires when it is dropped, which is after its successor has begun to work.
        let predecessor = current.take();
        if let Some(Ok(handed)) = predecessor.as_ref().map(|old| old.call(&Message::new(wire::HAND_OVER, Vec::new()))) {
            tracing::info!(process = name, "replacing a companion process of another build");
            if inputs.sockets.is_empty() {
                inputs.sockets = handed.sockets;
            }
        }
        current.insert(process).call(&inputs)
    }

    fn spawn(&self, path: &Path) -> io::Result<Process> {
        let listener = Launcher::listen(path)?;
        let connection = UnixStream::connect(path)?;
        // This path leads to the daemon's own build, even after an upgrade has replaced the file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("skep").args(["companion", self.0.name]).args(&self.0.launcher.arguments);
        command.current_dir("/").stdin(OwnedFd::from(listener));
        if self.0.name == super::KEEPER {
            // It logs nothing, and would keep a pipe from the daemon open.
            command.stdout(Stdio::null()).stderr(Stdio::null());
        }
        for variable in ["NOTIFY_SOCKET", "LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"] {
            command.env_remove(variable);
        }
        let mut child = command.spawn()?;
        drop(command);
        match Process::greet(connection) {
            Ok(process) => self.watch(&process, Some(child)).map(|()| process),
            Err(error) => {
                let _ = child.kill();
                let _ = child.wait();
                Err(error)
            }
        }
    }

    /// Starts a thread that replaces the process if it dies. `child` is the process, if this daemon has started it.
    fn watch(&self, process: &Process, child: Option<Child>) -> io::Result<()> {
        let shared = Arc::downgrade(&self.0);
        let connection = process.connection.clone();
        let Launcher { place, cgroup_parent, .. } = self.0.launcher.clone();
        let watch = move || {
            if let Some(child) = &child {
                place(child.id().cast_signed(), &cgroup_parent);
            }
            let _ = rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&connection, PollFlags::RDHUP)], None));
            replace_if_dead(&shared, &connection);
            if let Some(mut child) = child {
                let _ = child.wait();
            }
        };
        std::thread::Builder::new().name("companion".into()).spawn(watch).map(drop)
    }
}

fn replace_if_dead(shared: &Weak<Shared>, connection: &Arc<UnixStream>) {
    let Some(companion) = shared.upgrade().map(Companion) else { return };
    let is_current = |process: &mut Process| Arc::ptr_eq(&process.connection, connection);
    if locked(&companion.0.state).process.take_if(is_current).is_none() {
        return;
    }
    let name = companion.0.name;
    tracing::warn!(process = name, "a companion process has died; starting it again");
    std::thread::sleep(RESTART_DELAY);
    loop {
        let mut state = locked(&companion.0.state);
        if state.process.is_some() && state.is_in_force {
            return;
        }
        let Err(error) = companion.send_inputs(&mut state) else { return };
        drop(state);
        tracing::warn!(%error, process = name, "cannot start a companion process again");
        std::thread::sleep(RETRY_DELAY);
    }
}

impl Process {
    fn greet(connection: UnixStream) -> io::Result<Self> {
        connection.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        connection.set_write_timeout(Some(ANSWER_TIMEOUT))?;
        let mut process = Self { connection: Arc::new(connection), pid: None, is_own_build: false };
        let answer = process.call(&Message::new(wire::BUILD, Vec::new()))?;
        let answer = String::from_utf8_lossy(&answer.body);
        let (pid, build) = answer.split_once(' ').ok_or(io::ErrorKind::InvalidData)?;
        process.pid = pid.parse().ok().filter(|pid| *pid > 1).and_then(Pid::from_raw);
        process.is_own_build = build == wire::build()?;
        Ok(process)
    }

    /// After a failure the connection is out of step, so it is closed, and the process is replaced.
    fn call(&self, request: &Message) -> io::Result<Message> {
        let answer = request.send(&self.connection).and_then(|()| Message::receive(&self.connection));
        answer.inspect_err(|error| {
            // A process that hangs still has the ports that its replacement needs.
            if let Some(pid) = self.pid.filter(|_| error.kind() == io::ErrorKind::WouldBlock) {
                let _ = kill_process(pid, Signal::KILL);
            }
            let _ = self.connection.shutdown(Shutdown::Both);
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The watching thread has the connection, too.
        let _ = self.connection.shutdown(Shutdown::Both);
    }
}
