//! Answers the leader's question whether this host has files in a volume or a folder. It runs outside the main volume
//! loop (`keeper`), because a folder may be on a file server that hangs.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use nix::sys::statfs::statfs;
use skep_engine::volume::{VolumeStore, has_files};
use skep_model::data::volume::search::{SearchAnswer, SearchOutcome, Searches, is_folder};
use skep_os::blocking;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::jobs::SurveyRequest;
use crate::agent_loop::Assignments;
use crate::member::Member;

/// Period while a task waits: its user may be copying the files here.
const PERIOD: Duration = Duration::from_secs(5);
/// Time after which a folder counts as unreadable.
const PATIENCE: Duration = Duration::from_secs(5);
/// The types that `statfs` reports for NFS, CIFS, SMB2, CephFS, GFS2, OCFS2 and Lustre.
const NETWORK_FILE_SYSTEMS: [u32; 7] =
    [0x6969, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x0116_1970, 0x7461_636f, 0x0bd0_0bd0];
/// The same for ext4, XFS, Btrfs, ZFS, F2FS and overlayfs. Others, such as FUSE, may be either.
const LOCAL_FILE_SYSTEMS: [u32; 6] = [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0x794c_7630];

/// Returns `None` if no leader asks anything.
fn asked(assignments: Option<&Assignments>) -> Option<&Searches> {
    let fresh = assignments.filter(|assignments| assignments.fresh)?;
    Some(&fresh.set.searches).filter(|searches| !searches.is_empty())
}

/// The answers are reported only after a new survey, because the leader reads the named volumes from that.
pub(super) async fn relay(member: Arc<Member>, store: VolumeStore, surveys: mpsc::Sender<SurveyRequest>) {
    let mut assignments = member.assignments();
    let mut folders = Folders::default();
    loop {
        let searches = asked(assignments.borrow().as_ref()).cloned();
        let mut found = BTreeMap::new();
        for (subject, asked) in searches.clone().unwrap_or_default() {
            let search_outcome = if is_folder(&subject) {
                folders.look(&store, &subject).await
            } else {
                left_by_compose(&store, &subject).await
            };
            found.insert(subject, SearchAnswer { asked, search_outcome });
        }
        if found.keys().any(|subject| !is_folder(subject)) {
            let (request, done) = oneshot::channel();
            if surveys.send(request).await.is_err() || done.await.is_err() {
                return;
            }
        }
        member.volume_report().send_if_modified(|sent| match sent {
            Some(report) if report.found != found => {
                Arc::make_mut(report).found = found;
                true
            }
            Some(_) | None => false,
        });
        let differ = async { assignments.wait_for(|newest| asked(newest.as_ref()) != searches.as_ref()).await.is_ok() };
        let goes_on = if searches.is_some() { timeout(PERIOD, differ).await.unwrap_or(true) } else { differ.await };
        if !goes_on {
            return;
        }
    }
}

async fn left_by_compose(store: &VolumeStore, name: &str) -> SearchOutcome {
    let (store, name) = (store.clone(), name.to_owned());
    blocking(move || store.predecessor(&name)).await.map_or(SearchOutcome::Nothing, |_| SearchOutcome::LeftByCompose)
}

/// Looks at folders on threads of their own, which the daemon does not wait for when it ends.
#[derive(Default)]
struct Folders {
    /// Looks that have not returned, by path. Such a folder gets no second thread.
    hanging: BTreeMap<String, oneshot::Receiver<SearchOutcome>>,
}

impl Folders {
    async fn look(&mut self, store: &VolumeStore, folder: &str) -> SearchOutcome {
        self.hanging.retain(|_, result| result.try_recv() == Err(TryRecvError::Empty));
        if self.hanging.contains_key(folder) {
            return SearchOutcome::Unreadable;
        }
        let (sender, mut result) = oneshot::channel();
        let (store, path) = (store.clone(), PathBuf::from(folder));
        let look = move || {
            let search_outcome = if store.missing_disk(&path).is_none() { look_at(&path).ok() } else { None };
            let _ = sender.send(search_outcome.unwrap_or(SearchOutcome::Unreadable));
        };
        if std::thread::Builder::new().name("look-at-folder".into()).spawn(look).is_err() {
            return SearchOutcome::Unreadable;
        }
        if let Ok(Ok(search_outcome)) = timeout(PATIENCE, &mut result).await {
            return search_outcome;
        }
        self.hanging.insert(folder.to_owned(), result);
        SearchOutcome::Unreadable
    }
}

/// A file server shows all hosts the same inode number and times, and a copy has others.
fn look_at(path: &Path) -> io::Result<SearchOutcome> {
    let metadata = match path.metadata() {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(SearchOutcome::Nothing);
        }
        other => other?,
    };
    // A server that maps root to nobody keeps the daemon out of a database's folder, and a busy folder loses entries.
    let is_filled = |error: &io::Error| matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::NotFound);
    if metadata.is_dir() && !has_files(path).or_else(|error| if is_filled(&error) { Ok(true) } else { Err(error) })? {
        return Ok(SearchOutcome::Nothing);
    }
    let time = metadata.created().or_else(|_| metadata.modified())?.duration_since(UNIX_EPOCH).unwrap_or_default();
    let identity = metadata.ino().rotate_left(32) ^ time.as_nanos() as u64;
    let file_system = statfs(path)?.filesystem_type().0 as u32;
    Ok(if NETWORK_FILE_SYSTEMS.contains(&file_system) {
        SearchOutcome::FilesOnServer(identity)
    } else if LOCAL_FILE_SYSTEMS.contains(&file_system) {
        // A cloned disk has the same numbers and times, but another kernel or another device.
        let mut hasher = DefaultHasher::new();
        (skep_os::boot::of_kernel(), metadata.dev()).hash(&mut hasher);
        SearchOutcome::Files(identity ^ hasher.finish())
    } else {
        SearchOutcome::Files(identity)
    })
}
