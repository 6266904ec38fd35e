//! Observes the data that each container sees during the randomized data-loss test. The module `judge` checks these
//! observations.
//!
//! Every container runs the test program `ledger-keeper`, which connects to this module when the container starts.
//! These connections do not go through skep. So the test also notices a task that runs only for a moment on the wrong
//! copy of a volume.

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use skep_e2e::LATER;

use crate::owner::judge::{Fault, Judge, Keeper, Reach, Rows, Rule, Verdict};

/// The lab's last host. It is in no swarm.
pub(crate) const LAPTOP: usize = 4;
const ACCEPT_PERIOD: Duration = Duration::from_millis(50);

struct Connection {
    keeper: Keeper,
    /// `/data`, or the part of it that the container mounts.
    target: String,
    stream: BufReader<UnixStream>,
}

#[derive(Default)]
pub(crate) struct Witness {
    pub(crate) judge: Judge,
    /// The first fault at a container's start.
    pub(crate) fault: Option<Fault>,
    /// True while the laptop's tasks are those of a second swarm.
    pub(crate) is_rehearsing: bool,
    /// The containers that have started, also those that have ended since. A reader may empty the list.
    pub(crate) started: Vec<Keeper>,
    connections: Vec<Connection>,
    starts: usize,
    rows: usize,
}

impl Witness {
    /// Serves one listener for each host, until the result is dropped.
    pub(crate) fn start(listeners: Vec<UnixListener>) -> Arc<Mutex<Self>> {
        let witness = Arc::new(Mutex::new(Self::default()));
        let weak = Arc::downgrade(&witness);
        listeners.iter().for_each(|listener| listener.set_nonblocking(true).expect("a socket option"));
        std::thread::spawn(move || {
            while let Some(witness) = weak.upgrade() {
                for (host, listener) in (1..).zip(&listeners) {
                    let Ok((stream, _)) = listener.accept() else { continue };
                    let mut witness = witness.lock().expect("no panic holds it");
                    if let Err(fault) = witness.admit(host, stream) {
                        witness.fault.get_or_insert(fault);
                    }
                }
                std::thread::sleep(ACCEPT_PERIOD);
            }
        });
        witness
    }

    fn admit(&mut self, host: usize, stream: UnixStream) -> Verdict {
        self.starts += 1;
        let Some(mut connection) = Connection::open(self.starts, host, stream) else { return Ok(()) };
        if self.is_rehearsing && host == LAPTOP {
            connection.keeper.reach = Reach::Nowhere;
        }
        self.started.push(connection.keeper.clone());
        let others = self.keepers();
        // A container that waited in the listener's queue may have ended before the others began.
        if !connection.is_open() {
            return Ok(());
        }
        let keeper = connection.keeper.clone();
        self.connections.push(connection);
        self.examine(self.connections.len() - 1)?;
        others.iter().try_for_each(|other| self.judge.overlap(&keeper, other))
    }

    /// Returns the containers that run now, oldest first.
    pub(crate) fn keepers(&mut self) -> Vec<Keeper> {
        self.connections.retain_mut(Connection::is_open);
        self.connections.iter().map(|connection| connection.keeper.clone()).collect()
    }

    /// Returns a container's files by path, each with `text`, `user` and `bytes`. `None` if it has ended.
    pub(crate) fn files(&mut self, keeper: &Keeper) -> Option<Value> {
        self.connections.iter_mut().find(|connection| connection.keeper.number == keeper.number)?.ask("list")
    }

    /// Closes a container's connection, upon which it exits.
    pub(crate) fn hang_up(&mut self, keeper: &Keeper) {
        self.connections.retain(|connection| connection.keeper.number != keeper.number);
    }

    pub(crate) fn examine_all(&mut self) -> Verdict {
        (0..self.connections.len()).try_for_each(|index| self.examine(index))
    }

    /// Has a container's rows judged, and lets a writer add one.
    fn examine(&mut self, index: usize) -> Verdict {
        let connection = &mut self.connections[index];
        let keeper = connection.keeper.clone();
        let Some(Value::Object(files)) = connection.ask("list") else { return Ok(()) };
        let lines = files.get("/data/ledger").and_then(|file| file["text"].as_str()).unwrap_or_default().lines();
        let names =
            files.iter().filter_map(|(path, file)| path.strip_prefix("/data/rows/").filter(|row| file["text"] == *row));
        let places: [(&str, Rows); 2] =
            [("/data/ledger", lines.map(String::from).collect()), ("/data/rows", names.map(String::from).collect())];
        for (place, rows) in places.iter().filter(|(place, _)| place.starts_with(&connection.target)) {
            self.judge.sees(&keeper, place, rows)?;
        }
        if !keeper.writes {
            return Ok(());
        }
        self.rows += 1;
        let row = format!("{}-{}", if keeper.is_task { "task" } else { "plain" }, self.rows);
        let answer = connection.ask(&format!("write {row}"));
        self.judge.wrote(&keeper, &row, answer.is_some());
        let error = &answer.unwrap_or_default()["error"];
        Rule::StaysInUse.demands(error.is_null() || !keeper.is_task, format!("{keeper} cannot write: {error}"))
    }
}

impl Connection {
    /// Reads the greeting, which has the variables of `Service::variables`.
    fn open(number: usize, host: usize, stream: UnixStream) -> Option<Self> {
        stream.set_read_timeout(Some(LATER)).expect("a socket option");
        let mut stream = BufReader::new(stream);
        let greeting = receive(&mut stream)?;
        let variable = |name: &str| greeting["variables"][name].as_str().unwrap_or_default();
        // Only a swarm fills in the template.
        let is_task = !variable("SLOT").contains("{{");
        let reach = match variable("REACH") {
            _ if is_task => Reach::Everywhere,
            _ if host == LAPTOP => Reach::Nowhere,
            "name" => Reach::Everywhere,
            "host" => Reach::WhereTheDataIs,
            _ => Reach::Nowhere,
        };
        let target = variable("TARGET").to_owned();
        let mount = greeting["mounts"].as_str()?.lines().rfind(|line| line.split(' ').nth(4) == Some(&target));
        let volume = mount.and_then(|line| line.split_once("/_data")?.0.rsplit('/').next());
        let keeper = Keeper {
            number,
            service: variable("SERVICE").to_owned(),
            host,
            ledger: variable("LEDGER").replace("SLOT", if is_task { variable("SLOT") } else { "1" }),
            volume: volume.map(String::from),
            is_task,
            writes: variable("MODE") == "rw",
            reach,
            variables: serde_json::from_value(greeting["variables"].clone()).ok()?,
        };
        Some(Self { keeper, target, stream })
    }

    fn is_open(&mut self) -> bool {
        self.stream.get_ref().set_nonblocking(true).expect("a socket option");
        let is_open = self.stream.fill_buf().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.stream.get_ref().set_nonblocking(false).expect("a socket option");
        is_open
    }

    fn ask(&mut self, request: &str) -> Option<Value> {
        self.stream.get_mut().write_all(format!("{request}\n").as_bytes()).ok()?;
        receive(&mut self.stream)
    }
}

fn receive(stream: &mut BufReader<UnixStream>) -> Option<Value> {
    let mut line = String::new();
    stream.read_line(&mut line).ok()?;
    serde_json::from_str(&line).ok()
}
