//! Access to backup storage on another machine. During an outage, requests are repeated, on a new connection if the old
//! connection broke.
//!
//! Every request may be repeated, because a repeated write has the same content.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use skep_os::locked;
use skep_outbound::retry::patient_pauses;

use super::patience::Patience;
use super::{Entry, Store};
use crate::error::{Error, ErrorKind, Result};
use crate::watch::Watch;

/// Written files that are looked for after a broken connection: about 4 GiB of packs.
const CHECKED_FILES: usize = 256;

pub(super) type Connect = Box<dyn Fn() -> Result<Arc<dyn Store>> + Send + Sync>;

pub(super) struct Remote {
    connect: Connect,
    connection: Mutex<Option<Arc<dyn Store>>>,
    patience: Patience,
    watch: Watch,
    has_answered: AtomicBool,
    /// Lasts until a request succeeds. rustic_core goes on after some failed reads, and each would wait again.
    has_given_up: AtomicBool,
    is_idle: AtomicBool,
    has_broken: AtomicBool,
    /// Paths and sizes of the last files that the server has acknowledged, the newest first.
    written: Mutex<VecDeque<(String, u64)>>,
}

impl Remote {
    pub(super) fn open(connect: Connect, patience: Patience, watch: &Watch) -> Result<Self> {
        let remote = Self {
            connect,
            connection: Mutex::default(),
            patience,
            watch: watch.clone(),
            has_answered: AtomicBool::new(false),
            has_given_up: AtomicBool::new(false),
            is_idle: AtomicBool::new(false),
            has_broken: AtomicBool::new(false),
            written: Mutex::default(),
        };
        remote.ask(|_| Ok(()))?;
        Ok(remote)
    }

    fn ask<T>(&self, request: impl Fn(&dyn Store) -> Result<T>) -> Result<T> {
        let patience = if self.has_given_up.load(Ordering::Relaxed) { Patience::NONE } else { self.patience };
        let result = self.repeat(patience, &request);
        let has_given_up = result.as_ref().is_err_and(|error| error.kind.is_temporary());
        self.has_given_up.store(has_given_up, Ordering::Relaxed);
        result
    }

    /// A job that has failed or was cancelled still gets one try, to remove its lock and its files.
    fn repeat<T>(&self, patience: Patience, request: &dyn Fn(&dyn Store) -> Result<T>) -> Result<T> {
        let began = Instant::now();
        let mut pauses = patient_pauses();
        loop {
            let result = self.try_once(request);
            let failure = result.as_ref().err().map(|error| error.kind);
            self.has_answered.fetch_or(failure != Some(ErrorKind::Unreachable), Ordering::Relaxed);
            self.watch.note_outage(failure.is_some_and(ErrorKind::is_temporary));
            if !failure.is_some_and(ErrorKind::is_temporary) {
                return result;
            }
            let limit =
                if self.has_answered.load(Ordering::Relaxed) { patience.once_reached } else { patience.at_first };
            let Some(pause) = pauses.next().filter(|pause| began.elapsed() + *pause < limit) else { return result };
            self.watch.sleep(pause)?;
        }
    }

    /// A server that has restarted may lack files that it had not synced, or its disk. No index may name them.
    fn connect_and_check(&self) -> Result<Arc<dyn Store>> {
        let store = (self.connect)()?;
        let count = if self.has_broken.load(Ordering::Relaxed) { CHECKED_FILES } else { 1 };
        for (path, size) in locked(&self.written).iter().take(count) {
            let last_byte = store.read(path, Some(size.saturating_sub(1)..*size))?;
            if last_byte.is_none_or(|byte| byte.is_empty()) {
                let lost = format!("after a new connection the server lacks {path}, which it had acknowledged");
                return Err(self.watch.fail(Error::new(ErrorKind::Unavailable, lost)));
            }
        }
        self.has_broken.store(false, Ordering::Relaxed);
        Ok(store)
    }

    fn try_once<T>(&self, request: &dyn Fn(&dyn Store) -> Result<T>) -> Result<T> {
        let used = match &mut *locked(&self.connection) {
            Some(open) => open.clone(),
            closed => closed.insert(self.connect_and_check()?).clone(),
        };
        let result = request(&*used);
        let has_broken = result.as_ref().is_err_and(|error| error.kind.is_temporary());
        self.has_broken.fetch_or(has_broken, Ordering::Relaxed);
        if has_broken || self.is_idle.load(Ordering::Relaxed) {
            // Another thread may have connected again already.
            locked(&self.connection).take_if(|open| Arc::ptr_eq(open, &used) && open.is_one_connection());
        }
        result
    }
}

impl Store for Remote {
    fn folders(&self, parent: &str) -> Result<Vec<String>> {
        self.ask(|store| store.folders(parent))
    }

    fn files(&self, folder: &str) -> Result<Vec<Entry>> {
        self.ask(|store| store.files(folder))
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        self.ask(|store| store.read(path, range.clone()))
    }

    fn write(&self, path: &str, parts: &[Bytes]) -> Result<()> {
        self.ask(|store| store.write(path, parts))?;
        let mut written = locked(&self.written);
        written.push_front((path.to_owned(), parts.iter().map(|part| part.len() as u64).sum()));
        written.truncate(CHECKED_FILES);
        Ok(())
    }

    fn remove(&self, path: &str) -> Result<()> {
        locked(&self.written).retain(|(written, _)| written != path);
        self.ask(|store| store.remove(path))
    }

    fn try_to_remove(&self, path: &str) -> Result<()> {
        locked(&self.written).retain(|(written, _)| written != path);
        self.repeat(Patience::OPTIONAL, &|store| store.remove(path))
    }

    fn remove_if_empty(&self, folder: &str) {
        let _ = self.try_once(&|store| {
            store.remove_if_empty(folder);
            Ok(())
        });
    }

    fn set_idle(&self, is_idle: bool) {
        self.is_idle.store(is_idle, Ordering::Relaxed);
        if is_idle {
            locked(&self.connection).take_if(|open| open.is_one_connection());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use super::*;

    /// Returns the kind of the final error, and the number of tries, with a target that always fails so.
    fn outcome(kind: ErrorKind, patience: Patience, watch: &Watch) -> (Option<ErrorKind>, u32) {
        let tries = Arc::new(AtomicU32::new(0));
        let counter = tries.clone();
        let connect: Connect = Box::new(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            Err(Error::new(kind, "failed"))
        });
        (Remote::open(connect, patience, watch).err().map(|error| error.kind), tries.load(Ordering::Relaxed))
    }

    #[test]
    fn a_refusal_the_end_of_the_patience_and_a_cancellation_end_the_tries() {
        let watch = Watch::default();
        assert_eq!(outcome(ErrorKind::Denied, Patience::JOB, &watch), (Some(ErrorKind::Denied), 1));
        assert_eq!(outcome(ErrorKind::Busy, Patience::NONE, &watch), (Some(ErrorKind::Busy), 1));
        watch.fail(Error::new(ErrorKind::Cancelled, "cancelled"));
        assert_eq!(outcome(ErrorKind::Busy, Patience::JOB, &watch), (Some(ErrorKind::Cancelled), 1));
    }

    #[test]
    fn only_a_new_target_is_given_up_within_seconds_if_it_is_unreachable_from_the_start() {
        let ends_in = |patience| {
            let returns_at = Instant::now() + Patience::NEW_TARGET.at_first * 2;
            let kind = move || if Instant::now() < returns_at { ErrorKind::Unreachable } else { ErrorKind::Denied };
            let connect: Connect = Box::new(move || Err(Error::new(kind(), "failed")));
            Remote::open(connect, patience, &Watch::default()).err().map(|error| error.kind)
        };
        assert_eq!(ends_in(Patience::NEW_TARGET), Some(ErrorKind::Unreachable));
        assert_eq!(ends_in(Patience::JOB), Some(ErrorKind::Denied));
    }
}
