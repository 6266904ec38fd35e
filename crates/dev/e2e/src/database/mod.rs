//! A fixture that detects data loss: Debian's PostgreSQL runs as a service, with a writer that records every row whose
//! commit was acknowledged. Any feature that touches tasks, hosts or storage is tried against it:
//!
//! ```text
//! let database = Database::start(&lab, "");
//! for fault in Fault::seeded(seed) {
//!     fault.inflict(&lab, Database::host(&lab));
//!     database.assert_whole();
//! }
//! ```

mod connection;
mod fault;
pub mod image;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use connection::Connection;
pub use fault::Fault;

use crate::service::words;
use crate::{Lab, eventually};

/// Name of the service.
pub const SERVICE: &str = "db";
const PORT: u16 = 5432;
/// Pause between two rows, and between two attempts to connect.
const PACE: Duration = Duration::from_millis(20);
/// Time limit for the database to take writes again, after a boot, a restart delay and its crash recovery.
const RECOVERY: Duration = Duration::from_secs(90);
/// Number of new rows that show that the database works.
const FRESH_ROWS: usize = 10;

/// The service and its writer. The writer stops when the value is dropped.
pub struct Database {
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
}

struct Shared {
    /// Addresses of all hosts. The writer tries them in turn, as an application behind a balancer would.
    hosts: Vec<String>,
    committed: Mutex<BTreeSet<u64>>,
    is_over: AtomicBool,
}

impl Database {
    /// Creates the service with its data in the volume `rows`, and waits until it takes writes. `flags` are added to
    /// `docker service create`. Only the first host is given the image; the others fetch it.
    pub fn start(lab: &Lab, flags: &str) -> Self {
        lab.docker_with_input(1, &["import", "-", image::NAME], &image::archive(&[])).ok();
        let line = format!(
            "service create --detach --no-resolve-image --name {SERVICE} --publish {PORT}:{PORT} --user {user} \
             --mount src=rows,dst={data} --stop-signal SIGINT --restart-delay 1s {flags} {image} {entrypoint}",
            user = image::USER,
            data = image::DATA,
            image = image::NAME,
            entrypoint = image::ENTRYPOINT,
        );
        lab.docker_words(1, &words(&line)).ok();
        Self::connect(lab)
    }

    /// Starts the writer for a database whose port 5432 is published on every host.
    pub fn connect(lab: &Lab) -> Self {
        let hosts = (1..=lab.size()).map(|node| lab.address(node).to_owned()).collect();
        let shared = Arc::new(Shared { hosts, committed: Mutex::default(), is_over: AtomicBool::new(false) });
        shared.ask("create table if not exists rows (id bigint primary key)");
        let writing = shared.clone();
        let database = Self { shared, writer: Some(std::thread::spawn(move || writing.write())) };
        database.assert_whole();
        database
    }

    /// Waits until the swarm shows the database as running, and returns its host.
    #[track_caller]
    pub fn host(lab: &Lab) -> usize {
        let mut running = Vec::new();
        eventually(RECOVERY, "the database runs", || {
            running = lab.running(SERVICE);
            running.len() == 1
        });
        running[0].0.trim_start_matches("node").parse().expect("a host of the lab")
    }

    /// Waits until the database takes new rows, then checks that it has every row that was ever committed. Returns
    /// their number.
    #[track_caller]
    pub fn assert_whole(&self) -> usize {
        let wanted = self.shared.committed().len() + FRESH_ROWS;
        eventually(RECOVERY, "the database takes writes", || self.shared.committed().len() >= wanted);
        let committed = self.shared.committed().clone();
        let stored = self.shared.ask("select id from rows");
        let stored: BTreeSet<u64> = stored.iter().map(|id| id.parse().expect("an id is a number")).collect();
        let lost: Vec<&u64> = committed.difference(&stored).collect();
        assert!(
            lost.is_empty(),
            "{} of {} committed rows are lost, from {:?}",
            lost.len(),
            committed.len(),
            lost.first()
        );
        committed.len()
    }

    /// The time at which the server started. It changes with every restart.
    #[track_caller]
    pub fn started_at(&self) -> String {
        self.shared.ask("select pg_postmaster_start_time()").remove(0)
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        let _ = self.writer.take().map(JoinHandle::join);
    }
}

impl Shared {
    fn committed(&self) -> std::sync::MutexGuard<'_, BTreeSet<u64>> {
        self.committed.lock().expect("no panic holds it")
    }

    /// Runs a statement on a connection of its own, as soon as the database answers through any host.
    #[track_caller]
    fn ask(&self, statement: &str) -> Vec<String> {
        let mut hosts = self.hosts.iter().cycle();
        let mut rows = None;
        eventually(RECOVERY, statement, || {
            let host = hosts.next().expect("a lab has hosts");
            rows = Connection::open(host, PORT).and_then(|mut connection| connection.run(statement)).ok();
            rows.is_some()
        });
        rows.expect("eventually saw them")
    }

    /// Inserts rows until the end. A row without an answer may or may not be stored, and its id is not used again.
    fn write(&self) {
        let mut ids = 1..;
        for host in self.hosts.iter().cycle() {
            let mut connection = Connection::open(host, PORT);
            loop {
                if self.is_over.load(Ordering::Relaxed) {
                    return;
                }
                std::thread::sleep(PACE);
                let (Ok(connection), Some(id)) = (&mut connection, ids.next()) else { break };
                if connection.run(&format!("insert into rows values ({id})")).is_err() {
                    break;
                }
                self.committed().insert(id);
            }
        }
    }
}
