//! A write-ahead journal of the assignments from which this host's networks were last configured. Assignments are the
//! tasks and networks that the leader sends to a node.
//!
//! The node also saves its assignments in the data root, but that copy lags behind the kernel's state by up to two
//! seconds, and by much more if the disk is full. Applying that old copy after a restart of the daemon could remove the
//! networks of running containers, and send traffic to ended tasks. So a restarted daemon applies the assignments in
//! this journal instead. The journal is in the exec root, so a reboot clears the journal together with the kernel's
//! state.
//!
//! The file is a sequence of MessagePack [`Entry`] values. All functions block.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skep_cluster::message::Facts;
use skep_model::worker::assignment::{AssignmentChange, AssignmentSet};
use skep_os::file::{Durability, write_private};
use skep_store::messagepack;

use crate::state::without_secrets;

/// Name of the file in the exec root.
pub(super) const FILE: &str = "plan-journal";
/// The file is written anew when it would exceed twice its first entry by this much.
const SPARE_BYTES: usize = 64 << 10;

#[derive(Serialize, Deserialize)]
struct Entry {
    facts: Facts,
    /// The first entry changes an empty set.
    change: AssignmentChange,
}

pub(super) struct PlanJournal {
    path: PathBuf,
    /// What the file results in.
    recorded: AssignmentSet,
    /// Bytes that may still be appended. It starts at 0, because an earlier daemon may have left half an entry.
    room: usize,
    is_failing: bool,
}

impl PlanJournal {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, recorded: AssignmentSet::default(), room: 0, is_failing: false }
    }

    /// Records assignments whose plan is applied next. A failure removes the file, which would be out of date.
    pub(super) fn record(&mut self, facts: &Facts, set: &AssignmentSet) {
        let written = self.write(facts, without_secrets(set));
        if let Err(error) = &written {
            self.room = 0;
            if !self.is_failing {
                tracing::warn!(
                    %error,
                    path = %self.path.display(),
                    "cannot record the network plan; a restart of the daemon may interrupt new containers' traffic"
                );
                remove(&self.path);
            }
        }
        self.is_failing = written.is_err();
    }

    fn write(&mut self, facts: &Facts, set: AssignmentSet) -> io::Result<()> {
        let entry_since = |earlier: &AssignmentSet| {
            messagepack::encode(&Entry { facts: facts.clone(), change: earlier.diff(&set) }).map_err(io::Error::other)
        };
        let entry = entry_since(&self.recorded)?;
        if entry.len() <= self.room {
            OpenOptions::new().append(true).open(&self.path)?.write_all(&entry)?;
            self.room -= entry.len();
        } else {
            let whole = entry_since(&AssignmentSet::default())?;
            write_private(&self.path, &whole, Durability::Renamed)?;
            self.room = whole.len() + SPARE_BYTES;
        }
        self.recorded = set;
        Ok(())
    }
}

/// Returns the assignments that were recorded last. An entry that was cut short is skipped: its plan was not applied.
pub(super) fn read(path: &Path) -> Option<(Facts, AssignmentSet)> {
    let bytes = fs::read(path).ok()?;
    let (mut facts, mut set) = (None, AssignmentSet::default());
    let mut unread = bytes.as_slice();
    while let Ok((entry, rest)) = messagepack::decode_first::<Entry>(unread) {
        facts = Some(entry.facts);
        set.apply(entry.change);
        unread = rest;
    }
    Some((facts?, set))
}

pub(crate) fn remove(path: &Path) {
    if let Some(error) = fs::remove_file(path).err().filter(|error| error.kind() != ErrorKind::NotFound) {
        tracing::warn!(%error, path = %path.display(), "cannot remove an outdated network plan");
    }
}

#[cfg(test)]
mod tests {
    use skep_model::Timestamp;
    use skep_model::containers::secret::SecretBytes;
    use skep_model::networking::network::NetworkKeys;
    use tempfile::TempDir;

    use super::*;

    const FACTS: Facts = Facts { data_path_port: 4789 };

    fn journal() -> (TempDir, PlanJournal) {
        let folder = tempfile::tempdir().unwrap();
        let journal = PlanJournal::new(folder.path().join(FILE));
        (folder, journal)
    }

    /// Each step removes one entry, keeps one and adds one.
    fn assignments(step: u16) -> AssignmentSet {
        let proxy_ports = [step, step + 1].map(|port| (port, Some("service".repeat(100)))).into();
        AssignmentSet { proxy_ports, ..AssignmentSet::default() }
    }

    #[test]
    fn the_last_assignments_are_read_and_the_file_does_not_grow() {
        let (_folder, mut journal) = journal();
        assert_eq!(read(&journal.path), None);
        for step in 0..200 {
            journal.record(&FACTS, &assignments(step));
            assert_eq!(read(&journal.path), Some((FACTS, assignments(step))));
            assert!(fs::read(&journal.path).unwrap().len() < 2 * SPARE_BYTES);
        }
    }

    #[test]
    fn half_an_entry_is_skipped_and_does_not_hide_those_of_the_next_daemon() {
        let (_folder, mut journal) = journal();
        journal.record(&FACTS, &assignments(1));
        let first_length = fs::read(&journal.path).unwrap().len();
        journal.record(&FACTS, &assignments(2));
        let both = fs::read(&journal.path).unwrap();
        for length in 0..both.len() {
            fs::write(&journal.path, &both[..length]).unwrap();
            assert_eq!(read(&journal.path), (length >= first_length).then(|| (FACTS, assignments(1))));
        }
        PlanJournal::new(journal.path.clone()).record(&FACTS, &assignments(3));
        assert_eq!(read(&journal.path), Some((FACTS, assignments(3))));
    }

    #[test]
    fn a_failed_write_leaves_no_file_and_the_next_one_is_whole() {
        let (_folder, mut journal) = journal();
        journal.record(&FACTS, &assignments(1));
        fs::remove_file(&journal.path).unwrap();
        std::os::unix::fs::symlink("/dev/full", &journal.path).unwrap();
        journal.record(&FACTS, &assignments(2));
        assert!(!journal.path.exists());
        journal.record(&FACTS, &assignments(3));
        assert_eq!(read(&journal.path), Some((FACTS, assignments(3))));
    }

    #[test]
    fn keys_are_not_recorded() {
        let (_folder, mut journal) = journal();
        let key = SecretBytes(b"a key that is in no file of a worker".to_vec());
        let tunnel_keys = [(1, NetworkKeys::new(key.clone(), key, Timestamp::ZERO))].into();
        journal.record(&FACTS, &AssignmentSet { tunnel_keys, ..assignments(1) });
        assert_eq!(read(&journal.path), Some((FACTS, assignments(1))));
    }
}
