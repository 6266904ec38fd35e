//! Writes and checks restic's lock files in a backup repository. The library `rustic_core` takes no locks, so without
//! this module a prune could remove the data of a running backup.
//!
//! A backup job first writes its own lock file, and then lists the other lock files. So if two jobs conflict, at least
//! one job sees the other's lock.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use rustix::process::{Pid, test_kill_process};
use serde::{Deserialize, Serialize};
use skep_os::locked;

use crate::backend::Backend;
use crate::cipher::{Cipher, sha256};
use crate::error::{Error, ErrorKind, Result};
use crate::repository::Session;

/// restic's refresh period, and the age at which it takes a lock for stale.
const REFRESH_PERIOD: Duration = Duration::from_mins(5);
const STALE_AFTER: SignedDuration = SignedDuration::from_mins(30);
/// Age at which a job gives up its own lock. The rest is a margin for clocks and for requests that are repeated.
const TRUSTED_FOR: SignedDuration = SignedDuration::from_mins(15);
/// The same three times for skep's exclusive locks. Such a lock stops every backup, so that of a dead host ends sooner.
const LEASE_REFRESH: Duration = Duration::from_secs(10);
const LEASE: SignedDuration = SignedDuration::from_secs(100);
const LEASE_TRUSTED_FOR: SignedDuration = SignedDuration::from_secs(45);

/// Some buckets list a new object late. The wait for that is shorter than [`LEASE_TRUSTED_FOR`].
const LISTING_ATTEMPTS: u32 = 20;
const LISTING_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Shared,
    Exclusive,
}

#[derive(Serialize, Deserialize)]
struct LockFile {
    time: Timestamp,
    exclusive: bool,
    #[serde(default)]
    hostname: String,
    #[serde(default)]
    username: String,
    #[serde(default)]
    pid: i32,
    /// The boot and the PID namespace in which `pid` is valid. restic's locks lack it.
    #[serde(default)]
    skep_processes: Option<String>,
    /// True if its holder stops within [`LEASE`] unless it has refreshed it.
    #[serde(default)]
    skep_lease: bool,
}

impl LockFile {
    fn new(access: Access) -> Self {
        Self {
            time: Timestamp::now(),
            exclusive: access == Access::Exclusive,
            // `restic unlock` sends SIGHUP to the process of a lock that has its own host's name.
            hostname: format!("{} (skep)", rustix::system::uname().nodename().to_string_lossy()),
            username: "skep".to_owned(),
            pid: rustix::process::getpid().as_raw_pid(),
            skep_processes: process_space(),
            skep_lease: access == Access::Exclusive,
        }
    }

    fn is_stale(&self) -> bool {
        let is_local = self.skep_processes.is_some() && self.skep_processes == process_space();
        let has_ended = |pid| test_kill_process(pid) == Err(rustix::io::Errno::SRCH);
        Timestamp::now().duration_since(self.time) > STALE_AFTER
            || (is_local && Pid::from_raw(self.pid.max(0)).is_some_and(has_ended))
    }
}

fn process_space() -> Option<String> {
    let namespace = std::fs::read_link("/proc/self/ns/pid").ok()?;
    Some(format!("{} {}", skep_os::boot::of_kernel(), namespace.display()))
}

/// A lock that is refreshed until it is dropped.
pub(crate) struct Lock {
    holder: Arc<Holder>,
    refresher: Option<(Sender<()>, JoinHandle<()>)>,
}

struct Holder {
    backend: Arc<Backend>,
    cipher: Cipher,
    access: Access,
    path: Mutex<String>,
}

impl Lock {
    pub(crate) fn take(session: &Session, access: Access) -> Result<Self> {
        Self::take_with_period(
            session,
            access,
            if access == Access::Exclusive { LEASE_REFRESH } else { REFRESH_PERIOD },
        )
    }

    fn take_with_period(session: &Session, access: Access, period: Duration) -> Result<Self> {
        let holder = Arc::new(Holder::new(session, access));
        *locked(&holder.path) = holder.write()?;
        let mut lock = Self { holder: holder.clone(), refresher: None };
        if access == Access::Exclusive {
            holder.await_listing()?;
        }
        holder.yield_to_others()?;
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(period) == Err(RecvTimeoutError::Timeout) {
                // After a failure the next period tries again, until the lock expires and stops the job's writes.
                let _ = holder.refresh();
            }
        });
        lock.refresher = Some((stop, thread));
        Ok(lock)
    }

    /// Fails unless the lock has been held without a gap.
    pub(crate) fn confirm(&self) -> Result<()> {
        self.holder.confirm(&locked(&self.holder.path))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.refresher.take() {
            drop(stop);
            let _ = thread.join();
        }
        // A lock that stays becomes stale. Until then an exclusive one stops other hosts' backups.
        let (store, path) = (&self.holder.backend.store, locked(&self.holder.path));
        let _ = match self.holder.access {
            Access::Exclusive => store.remove(&path),
            Access::Shared => store.try_to_remove(&path),
        };
    }
}

impl Holder {
    fn new(session: &Session, access: Access) -> Self {
        Self { backend: session.backend.clone(), cipher: session.cipher.clone(), access, path: Mutex::default() }
    }

    fn folder(&self) -> String {
        format!("{}/locks", self.backend.folder)
    }

    /// Writes a new lock file, and returns its path.
    fn write(&self) -> Result<String> {
        let file = LockFile::new(self.access);
        let sealed = self.cipher.seal(&serde_json::to_vec(&file).map_err(Error::internal)?)?;
        let path = format!("{}/{}", self.folder(), hex::encode(sha256(&sealed)));
        self.backend.store.write(&path, &[sealed.into()])?;
        // A refresh that took too long must not revive the lock.
        self.backend.check_lock()?;
        self.backend.set_locked_until(file.time + if file.skep_lease { LEASE_TRUSTED_FOR } else { TRUSTED_FOR });
        Ok(path)
    }

    fn confirm(&self, path: &str) -> Result<()> {
        if self.backend.store.read(path, None)?.is_none() {
            self.backend.set_locked_until(Timestamp::MIN);
        }
        self.backend.check_lock()
    }

    fn refresh(&self) -> Result<()> {
        let mut path = locked(&self.path);
        self.confirm(&path)?;
        let old = std::mem::replace(&mut *path, self.write()?);
        self.backend.store.remove(&old)
    }

    /// A listing that lacks this lock may lack other locks and new snapshots, too.
    fn await_listing(&self) -> Result<()> {
        let own = locked(&self.path).clone();
        for _ in 0..LISTING_ATTEMPTS {
            if self.backend.store.files(&self.folder())?.iter().any(|entry| own.ends_with(&entry.name)) {
                return Ok(());
            }
            self.backend.watch.sleep(LISTING_PAUSE)?;
        }
        Err(Error::new(ErrorKind::Unavailable, "the target does not list the job's own lock, so nothing was removed"))
    }

    /// Fails if another lock conflicts with this one, and removes the stale ones.
    fn yield_to_others(&self) -> Result<()> {
        let store = &self.backend.store;
        let mut seen = vec![locked(&self.path).clone()];
        // A lock that vanishes may have been refreshed under a new name, so the folder is listed again.
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            let entries = store.files(&self.folder())?;
            // Ages are by the target's clock, not by those of the hosts.
            let own = entries.iter().filter(|entry| seen[0].ends_with(&entry.name));
            let now = own.filter_map(|entry| entry.written).max();
            for entry in entries {
                let age =
                    now.zip(entry.written).map(|(now, written)| SignedDuration::from_secs(now.saturating_sub(written)));
                let path = format!("{}/{}", self.folder(), entry.name);
                if seen.contains(&path) {
                    continue;
                }
                // With keys that cannot delete, every backup leaves a lock. Reading them all would take ever longer.
                if age.is_some_and(|age| age > STALE_AFTER) {
                    if self.access == Access::Exclusive {
                        let _ = store.try_to_remove(&path);
                    }
                    continue;
                }
                match store.read(&path, None)? {
                    Some(sealed) => self.yield_to(&path, &sealed, age)?,
                    None => has_changed = true,
                }
                seen.push(path);
            }
        }
        Ok(())
    }

    fn yield_to(&self, path: &str, sealed: &[u8], age: Option<SignedDuration>) -> Result<()> {
        // An unreadable lock is still being written, and its owner will see ours.
        let other = self.cipher.open_json(sealed).and_then(|json| serde_json::from_slice::<LockFile>(&json).ok());
        let Some(other) = other else { return Ok(()) };
        if other.is_stale() || (other.skep_lease && age.is_some_and(|age| age > LEASE)) {
            let _ = self.backend.store.try_to_remove(path);
        } else if other.exclusive || self.access == Access::Exclusive {
            let LockFile { pid, hostname, time, .. } = other;
            return Err(Error::new(ErrorKind::Locked, format!("process {pid} on {hostname} locked it at {time:.0}")));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use rustic_core::FileType;
    use skep_model::data::backup::{RecoveryKey, Target};

    use super::*;

    fn session() -> (tempfile::TempDir, Session) {
        let folder = tempfile::tempdir().unwrap();
        let target = Target::Folder(folder.path().display().to_string());
        let store = crate::store::connect(&target, crate::store::Patience::NONE, &Default::default()).unwrap();
        let password = RecoveryKey::new([7; 32]).restic_password("db");
        (folder, Session::create(store, "db", &password, &Default::default()).unwrap())
    }

    fn names(session: &Session) -> Vec<String> {
        session.backend.store.files("db/locks").unwrap().into_iter().map(|entry| entry.name).collect()
    }

    fn refusal(session: &Session, access: Access) -> Option<ErrorKind> {
        Lock::take(session, access).err().map(|error| error.kind)
    }

    #[test]
    fn only_shared_locks_go_together() {
        let (_folder, session) = session();
        let shared = Lock::take(&session, Access::Shared).unwrap();
        assert_eq!(refusal(&session, Access::Shared), None);
        assert_eq!(refusal(&session, Access::Exclusive), Some(ErrorKind::Locked));
        drop(shared);
        let exclusive = Lock::take(&session, Access::Exclusive).unwrap();
        assert_eq!(refusal(&session, Access::Shared), Some(ErrorKind::Locked));
        drop(exclusive);
        assert_eq!(names(&session), [""; 0]);
    }

    #[test]
    fn a_reader_that_misses_a_file_is_repeated_only_if_a_prune_has_run() {
        let (_folder, writer) = session();
        let backend = Backend::new(writer.backend.store.clone(), "db", &Default::default());
        let index = backend.add(FileType::Index, b"index".to_vec()).unwrap();
        backend.ids(FileType::Index).unwrap();
        let failure = || backend.get(FileType::Pack, &index, None).unwrap_err().kind;
        assert_eq!(failure(), ErrorKind::Damaged);
        backend.store.remove(&format!("db/index/{}", index.to_hex().as_str())).unwrap();
        assert_eq!(failure(), ErrorKind::Locked);
    }

    #[test]
    fn a_lock_is_stale_when_it_is_old_or_its_local_process_has_ended() {
        let (_folder, session) = session();
        let blocks = |file: LockFile| {
            let sealed = session.cipher.seal(&serde_json::to_vec(&file).unwrap()).unwrap();
            session.backend.store.write("db/locks/other", &[sealed.into()]).unwrap();
            let is_refused = refusal(&session, Access::Shared).is_some();
            assert_eq!(names(&session).len(), usize::from(is_refused), "a stale lock is removed");
            is_refused
        };
        let ours = || LockFile::new(Access::Exclusive);
        let aged = |minutes| Timestamp::now() - SignedDuration::from_mins(minutes);
        assert!(blocks(LockFile { time: aged(29), ..ours() }));
        assert!(!blocks(LockFile { time: aged(31), ..ours() }));
        assert!(!blocks(LockFile { pid: i32::MAX, ..ours() }));
        assert!(blocks(LockFile { pid: i32::MAX, skep_processes: None, ..ours() }));
        assert!(blocks(LockFile { pid: i32::MAX, skep_processes: Some("another host".to_owned()), ..ours() }));
    }

    #[test]
    fn the_lease_of_a_dead_host_ends_by_the_clock_of_the_target() {
        let (folder, session) = session();
        let blocks = |skep_lease: bool, seconds: u64| {
            let file = LockFile { skep_lease, skep_processes: None, ..LockFile::new(Access::Exclusive) };
            let path = folder.path().join("db/locks/other");
            let sealed = session.cipher.seal(&serde_json::to_vec(&file).unwrap()).unwrap();
            session.backend.store.write("db/locks/other", &[sealed.into()]).unwrap();
            let written = path.metadata().unwrap().modified().unwrap() - Duration::from_secs(seconds);
            std::fs::File::open(path).unwrap().set_modified(written).unwrap();
            refusal(&session, Access::Shared).is_some()
        };
        assert!(blocks(true, 50));
        assert!(!blocks(true, 110));
        assert!(blocks(false, 110), "restic refreshes its lock every five minutes");
    }

    #[test]
    fn a_lock_is_refreshed_under_a_new_name() {
        let (_folder, session) = session();
        let lock = Lock::take_with_period(&session, Access::Shared, Duration::from_millis(5)).unwrap();
        let first = locked(&lock.holder.path).clone();
        let deadline = Instant::now() + Duration::from_secs(30);
        while session.backend.store.read(&first, None).unwrap().is_some() {
            assert!(Instant::now() < deadline, "the lock was not refreshed");
            std::thread::yield_now();
        }
        assert_eq!(lock.confirm(), Ok(()));
        drop(lock);
        assert_eq!(names(&session), [""; 0]);
    }

    #[test]
    fn a_job_whose_lock_was_removed_takes_no_new_one_and_writes_nothing() {
        let (_folder, session) = session();
        let lock = Lock::take(&session, Access::Exclusive).unwrap();
        session.backend.store.remove(&locked(&lock.holder.path)).unwrap();
        assert!(lock.holder.refresh().is_err());
        assert_eq!(names(&session), [""; 0]);
        let written = session.backend.add(rustic_core::FileType::Index, vec![1]);
        assert_eq!(written.unwrap_err().kind, ErrorKind::Locked);
    }
}
