//! The daemon's connection to the supervisor, which is the parent process of all containers. The daemon sends requests,
//! and receives the supervisor's answers and notices, such as a container's exit.

use std::collections::HashMap;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skep_os::locked;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, oneshot};

use super::packet;
use super::protocol::{Answer, Exit, Freezer, Launch, MAX_PACKET, Notice, Op, Packet, Request, Stdio};
use crate::config::EngineConfig;
use crate::error::{EngineError, Result};

/// Time limit for an answer. Starting a process may have to wait for the disk; a supervisor that is silent for longer
/// is broken.
const DEADLINE: Duration = Duration::from_secs(60);
/// Attempts to connect to a supervisor that has just been started.
const START_TRIES: u32 = 100;
/// Number of cgroups in one request. With the longest paths they still fit into a packet.
const FREEZERS_PER_PACKET: usize = 15;

/// Our ends of a process's stdio.
#[derive(Debug, Default)]
pub(crate) struct ProcessStdio {
    pub(crate) stdin: Option<OwnedFd>,
    pub(crate) stdout: Option<OwnedFd>,
    pub(crate) stderr: Option<OwnedFd>,
    pub(crate) pty: Option<OwnedFd>,
}

impl ProcessStdio {
    fn new(kind: Stdio, fds: Vec<OwnedFd>) -> Self {
        let mut fds = fds.into_iter();
        Self {
            stdin: kind.stdin.then(|| fds.next()).flatten(),
            stdout: kind.output.then(|| fds.next()).flatten(),
            stderr: kind.output.then(|| fds.next()).flatten(),
            pty: kind.pty.then(|| fds.next()).flatten(),
        }
    }
}

/// A container that the supervisor has, as reported after `Hello`.
#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) id: String,
    pub(crate) pid: i32,
    pub(crate) started_at: i64,
    pub(crate) exit: Option<Exit>,
    pub(crate) stdio: ProcessStdio,
}

#[derive(Debug)]
pub(crate) struct Launched {
    pub(crate) pid: i32,
    pub(crate) stdio: ProcessStdio,
}

/// Failure to start a process.
#[derive(Debug)]
pub(crate) struct LaunchFailure {
    pub(crate) message: String,
    pub(crate) exit_code: i32,
}

type Answers = Mutex<HashMap<u64, oneshot::Sender<(Answer, Vec<OwnedFd>)>>>;
type Key = (String, String);

/// End of a process, which may arrive before anybody waits for it.
#[derive(Debug)]
enum ExitSlot {
    Awaited(oneshot::Sender<Exit>),
    Arrived(Exit),
}

#[derive(Debug)]
struct Shared {
    socket: AsyncFd<OwnedFd>,
    answers: Answers,
    exits: Mutex<HashMap<Key, ExitSlot>>,
    sequence: AtomicU64,
    seals: AtomicBool,
    reads_variables: AtomicBool,
    has_user_namespaces: AtomicBool,
    makes_working_dirs: AtomicBool,
    freezes: AtomicBool,
}

/// One connection. When it breaks, every call on it fails, and the engine opens another one.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    shared: Arc<Shared>,
    pub(crate) supervisor_pid: i32,
}

fn lost() -> EngineError {
    EngineError::Unavailable("the container supervisor does not answer".to_owned())
}

impl Connection {
    /// Connects to the supervisor, and starts it if there is none. The returned task ends together with the connection.
    pub(crate) async fn open(config: &EngineConfig) -> Result<(Self, Vec<Known>, tokio::task::JoinHandle<()>)> {
        let socket = connect_or_start(config).await?;
        let socket = crate::sys::watch::watch(socket, Interest::READABLE | Interest::WRITABLE)
            .map_err(|e| EngineError::Internal(format!("failed to use the supervisor's socket: {e}")))?;
        let shared = Arc::new(Shared {
            socket,
            answers: Mutex::default(),
            exits: Mutex::default(),
            sequence: AtomicU64::new(1),
            seals: AtomicBool::new(false),
            reads_variables: AtomicBool::new(false),
            has_user_namespaces: AtomicBool::new(false),
            makes_working_dirs: AtomicBool::new(false),
            freezes: AtomicBool::new(false),
        });
        let (known_tx, mut known_rx) = mpsc::unbounded_channel();
        let reader = tokio::spawn(read_packets(Arc::clone(&shared), known_tx));
        let mut connection = Self { shared, supervisor_pid: 0 };
        connection.supervisor_pid = connection.hello().await?;
        let pid = connection.supervisor_pid;
        let parent = config.cgroup_parent.clone();
        let _ = tokio::task::spawn_blocking(move || super::placement::leave_daemon_cgroup(pid, &parent)).await;
        let mut known = Vec::new();
        while let Ok(one) = known_rx.try_recv() {
            known.push(one);
        }
        Ok((connection, known, reader))
    }

    /// Returns the supervisor's process id.
    async fn hello(&self) -> Result<i32> {
        match self.request(Op::Hello).await? {
            (
                Answer::Hello { pid, seals, freezes, reads_variables, has_user_namespaces, makes_working_dirs, .. },
                _,
            ) => {
                self.shared.freezes.store(freezes, Ordering::Relaxed);
                self.shared.seals.store(seals, Ordering::Relaxed);
                self.shared.reads_variables.store(reads_variables, Ordering::Relaxed);
                self.shared.has_user_namespaces.store(has_user_namespaces, Ordering::Relaxed);
                self.shared.makes_working_dirs.store(makes_working_dirs, Ordering::Relaxed);
                Ok(pid)
            }
            _ => Err(lost()),
        }
    }

    /// Returns whether the supervisor, which may be an older version, supports `Security::sealed`.
    pub(crate) fn seals(&self) -> bool {
        self.shared.seals.load(Ordering::Relaxed)
    }

    pub(crate) fn reads_variables(&self) -> bool {
        self.shared.reads_variables.load(Ordering::Relaxed)
    }

    pub(crate) fn has_user_namespaces(&self) -> bool {
        self.shared.has_user_namespaces.load(Ordering::Relaxed)
    }

    pub(crate) fn makes_working_dirs(&self) -> bool {
        self.shared.makes_working_dirs.load(Ordering::Relaxed)
    }

    /// Returns whether the supervisor supports [`Self::freeze`].
    pub(crate) fn freezes(&self) -> bool {
        self.shared.freezes.load(Ordering::Relaxed)
    }

    /// Freezes cgroups until the host has been up for `until`, at most. Does not wait for their processes.
    pub(crate) async fn freeze(&self, number: u64, freezers: &[Freezer], until: Duration) -> Result<()> {
        let until_ms = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
        for freezers in freezers.chunks(FREEZERS_PER_PACKET) {
            let (answer, _) = self.request(Op::Freeze { number, freezers: freezers.to_vec(), until_ms }).await?;
            if let Answer::Refused { message } = answer {
                return Err(EngineError::Internal(message));
            }
        }
        Ok(())
    }

    /// Returns false if the freeze had ended before.
    pub(crate) async fn thaw(&self, number: u64) -> Result<bool> {
        Ok(matches!(self.request(Op::Thaw { number }).await?.0, Answer::Done))
    }

    pub(crate) async fn launch(&self, launch: Launch) -> Result<Result<Launched, LaunchFailure>> {
        let op = if launch.exec.is_empty() { Op::Run(launch) } else { Op::Exec(launch) };
        match self.request(op).await? {
            (Answer::Started { pid, stdio }, fds) => Ok(Ok(Launched { pid, stdio: ProcessStdio::new(stdio, fds) })),
            (Answer::Failed { message, exit_code }, _) => Ok(Err(LaunchFailure { message, exit_code })),
            _ => Err(lost()),
        }
    }

    /// Returns false if the process no longer exists.
    pub(crate) async fn signal(&self, id: &str, exec: &str, signal: i32) -> Result<bool> {
        let op = Op::Signal { id: id.to_owned(), exec: exec.to_owned(), signal };
        Ok(matches!(self.request(op).await?.0, Answer::Done))
    }

    pub(crate) async fn lease(&self, id: &str, until: Duration) -> Result<()> {
        let until_ms = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
        self.request(Op::Lease { id: id.to_owned(), until_ms }).await.map(|_| ())
    }

    pub(crate) async fn close_stdin(&self, id: &str) -> Result<()> {
        self.request(Op::CloseStdin { id: id.to_owned() }).await.map(|_| ())
    }

    pub(crate) async fn forget(&self, id: &str, exec: &str) -> Result<()> {
        locked(&self.shared.exits).remove(&(id.to_owned(), exec.to_owned()));
        self.request(Op::Forget { id: id.to_owned(), exec: exec.to_owned() }).await.map(|_| ())
    }

    /// Ends a supervisor that has no containers.
    pub(crate) async fn quit(&self) {
        let _ = self.request(Op::Quit).await;
    }

    /// Returns an error if the supervisor refuses the upgrade. After a success, checks the connection again.
    pub(crate) async fn upgrade(&self, exe: &str) -> Result<()> {
        let refused =
            tokio::time::timeout(Duration::from_millis(500), self.request(Op::Upgrade { exe: exe.to_owned() })).await;
        match refused {
            Ok(Ok((Answer::Refused { message }, _))) => {
                Err(EngineError::Conflict(format!("the supervisor was not upgraded: {message}")))
            }
            Ok(Err(error)) => Err(error),
            Ok(Ok(_)) | Err(_) => self.hello().await.map(|_| ()),
        }
    }

    /// Waits for the end of a process; returns an error if the connection breaks first.
    pub(crate) async fn exited(&self, id: &str, exec: &str) -> Result<Exit> {
        let key = (id.to_owned(), exec.to_owned());
        let receiver = {
            let mut exits = locked(&self.shared.exits);
            if let Some(ExitSlot::Arrived(exit)) = exits.get(&key) {
                let exit = *exit;
                exits.remove(&key);
                return Ok(exit);
            }
            let (sender, receiver) = oneshot::channel();
            exits.insert(key, ExitSlot::Awaited(sender));
            receiver
        };
        receiver.await.map_err(|_| lost())
    }

    async fn request(&self, op: Op) -> Result<(Answer, Vec<OwnedFd>)> {
        let seq = self.shared.sequence.fetch_add(1, Ordering::Relaxed);
        let text = serde_json::to_vec(&Request { seq, op })
            .map_err(|e| EngineError::Internal(format!("failed to encode a request to the supervisor: {e}")))?;
        let (sender, receiver) = oneshot::channel();
        locked(&self.shared.answers).insert(seq, sender);
        let sent = self.shared.socket.async_io(Interest::WRITABLE, |socket| packet::send(socket, &text, &[])).await;
        if sent.is_err() {
            locked(&self.shared.answers).remove(&seq);
            return Err(lost());
        }
        match tokio::time::timeout(DEADLINE, receiver).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) => Err(lost()),
            Err(_) => {
                locked(&self.shared.answers).remove(&seq);
                Err(lost())
            }
        }
    }
}

/// A single reader keeps an answer and the notices after it in order.
async fn read_packets(shared: Arc<Shared>, known: mpsc::UnboundedSender<Known>) {
    let mut buffer = vec![0; MAX_PACKET];
    loop {
        let got = shared.socket.async_io(Interest::READABLE, |socket| packet::receive(socket, &mut buffer)).await;
        let Ok(Some((len, fds))) = got else { break };
        match serde_json::from_slice(&buffer[..len]) {
            Ok(Packet::Answer { seq, answer }) => {
                if let Some(waiting) = locked(&shared.answers).remove(&seq) {
                    let _ = waiting.send((answer, fds));
                }
            }
            Ok(Packet::Notice(Notice::Known { id, pid, started_at, exit, stdio })) => {
                let _ = known.send(Known { id, pid, started_at, exit, stdio: ProcessStdio::new(stdio, fds) });
            }
            Ok(Packet::Notice(Notice::Exited { id, exec, exit })) => {
                let mut exits = locked(&shared.exits);
                match exits.remove(&(id.clone(), exec.clone())) {
                    Some(ExitSlot::Awaited(waiting)) => {
                        let _ = waiting.send(exit);
                    }
                    Some(ExitSlot::Arrived(_)) | None => {
                        exits.insert((id, exec), ExitSlot::Arrived(exit));
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "could not decode a packet from the supervisor"),
        }
    }
    // Dropping the senders ends all waiting calls.
    locked(&shared.answers).clear();
    locked(&shared.exits).clear();
}

async fn connect_or_start(config: &EngineConfig) -> Result<OwnedFd> {
    let path = super::socket_path(&config.exec_root);
    if let Ok(socket) = packet::connect(&path) {
        return Ok(socket);
    }
    let mut reason = String::new();
    for attempt in 0..START_TRIES {
        // Tries again from time to time, because an earlier supervisor that still holds the lock may be about to end.
        if attempt % 10 == 0
            && let Err(error) = start(config).await
        {
            reason = error;
        }
        match packet::connect(&path) {
            Ok(socket) => return Ok(socket),
            Err(error) if reason.is_empty() => reason = error.to_string(),
            Err(_) => {}
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Err(EngineError::Unavailable(format!("the container supervisor could not be started: {reason}")))
}

async fn start(config: &EngineConfig) -> Result<(), String> {
    let status = tokio::process::Command::new(&config.supervisor_exe)
        .args(&config.supervisor_args)
        .arg("--exec-root")
        .arg(&config.exec_root)
        .stdin(std::process::Stdio::null())
        // These variables are meant for the daemon, and the supervisor outlives it.
        .env_remove("NOTIFY_SOCKET")
        .env_remove("LISTEN_PID")
        .env_remove("LISTEN_FDS")
        .env_remove("LISTEN_FDNAMES")
        .status()
        .await
        .map_err(|e| format!("{}: {e}", config.supervisor_exe.display()))?;
    if status.success() { Ok(()) } else { Err(status.to_string()) }
}
