//! This host's folder of *local snapshots*, which a deploy takes when the swarm has no backup target (ADR 0064).
//!
//! Each volume has a folder of its own, which its jobs use as their target. The leader lists the snapshots that are
//! still needed, and a loop deletes the others.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use skep_backup::{Action, Expiry, Job, Repository};
use skep_engine::Engine;
use skep_model::data::backup::{Credential, KeptSnapshots, LOCAL_PASSWORD, Retention, Target};
use skep_model::nodes::disk::Mark;
use skep_os::file::sync_directory;
use skep_os::{blocking, locked};
use tokio::sync::{RwLock, RwLockReadGuard};

use crate::agent_loop::Assignments;
use crate::member::Member;

/// Path from the data root. It is on the disk of the volumes, whose room the host reports.
const FOLDER: &str = "volumes/.snapshots";
/// Time after which a clean-up that had to wait for a job is tried again.
const BUSY_RETRY: Duration = Duration::from_secs(2);
const FAILURE_RETRY: Duration = Duration::from_mins(10);
/// Time between two looks at the free space while a snapshot is written.
const SPACE_PERIOD: Duration = Duration::from_millis(100);

/// The snapshots to keep, by the volume's name.
type Listed = BTreeMap<String, KeptSnapshots>;

pub(super) struct LocalSnapshots {
    engine: Engine,
    /// Jobs share it, and a clean-up has it alone.
    access: RwLock<()>,
    /// The volumes that have had a job since the last clean-up. One that has failed leaves files behind.
    used: Mutex<BTreeSet<String>>,
}

impl LocalSnapshots {
    pub(super) fn new(engine: Engine) -> Self {
        Self { engine, access: RwLock::default(), used: Mutex::default() }
    }

    fn root(&self) -> PathBuf {
        self.engine.config().data_root.join(FOLDER)
    }

    pub(super) fn target(&self, volume: &str) -> Target {
        Target::Folder(self.root().join(volume).to_string_lossy().into_owned())
    }

    /// Creates the volume's folder, and keeps clean-ups off until the guard is dropped.
    pub(super) async fn open(&self, volume: &str) -> Result<RwLockReadGuard<'_, ()>, String> {
        let guard = self.access.read().await;
        locked(&self.used).insert(volume.to_owned());
        let folder = self.root().join(volume);
        let created = blocking(move || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
            folder.ancestors().skip(1).take(2).try_for_each(sync_directory)
        });
        created.await.map(|()| guard).map_err(|error| format!("cannot create the folder of local snapshots: {error}"))
    }

    /// Returns when the disk is nearly full. The sizes by which the leader has planned may be a minute old.
    pub(super) async fn until_full(&self) -> String {
        while !self.engine.volumes().space().falls_below(Mark::NearlyFull, 0) {
            tokio::time::sleep(SPACE_PERIOD).await;
        }
        "the disk has no room for a snapshot".to_owned()
    }

    /// Deletes the snapshots that the leader no longer lists, until the member stops.
    pub(super) async fn keep_listed(self: Arc<Self>, member: Arc<Member>) {
        let mut assignments = member.assignments();
        drop(member);
        let mut tidied = None;
        loop {
            let is_due = |it: &_| listed(it).is_some_and(|listed| tidied.as_ref() != Some(listed) || self.was_used());
            if assignments.wait_for(is_due).await.is_err() {
                return;
            }
            // Waiting for this lock would hold up a job, while the containers of another are frozen.
            let Ok(alone) = self.access.try_write() else {
                tokio::time::sleep(BUSY_RETRY).await;
                continue;
            };
            let Some(listed) = listed(&assignments.borrow()).cloned() else { continue };
            let result = self.tidy(&listed, tidied.as_ref()).await;
            drop(alone);
            tidied = result.is_ok().then_some(listed);
            if let Err(error) = result {
                tracing::warn!(error, "cannot delete old local snapshots");
                tokio::time::sleep(FAILURE_RETRY).await;
            }
        }
    }

    fn was_used(&self) -> bool {
        !locked(&self.used).is_empty()
    }

    async fn tidy(&self, listed: &Listed, tidied: Option<&Listed>) -> Result<(), String> {
        let (root, used) = (self.root(), std::mem::take(&mut *locked(&self.used)));
        let folders = blocking(move || match fs::read_dir(root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
        });
        for volume in folders.await.map_err(|error: io::Error| error.to_string())? {
            match listed.get(&volume) {
                Some(kept) if !used.contains(&volume) && tidied.is_some_and(|it| it.get(&volume) == Some(kept)) => {}
                Some(kept) => self.forget_others(&volume, kept).await?,
                None => {
                    let folder = self.root().join(&volume);
                    blocking(move || fs::remove_dir_all(folder)).await.map_err(|error| format!("{volume}: {error}"))?;
                }
            }
        }
        Ok(())
    }

    async fn forget_others(&self, volume: &str, kept: &KeptSnapshots) -> Result<(), String> {
        let expiry = Expiry {
            retention: Retention::default(),
            owner: kept.owner.clone(),
            keep: kept.ids.iter().cloned().collect(),
            gives_up_broken: false,
        };
        let repository = Repository { name: volume.to_owned(), password: Credential::new(LOCAL_PASSWORD) };
        let job = Job { target: self.target(volume), action: Action::Forget { repository, expiry } };
        skep_backup::perform(&self.engine.config().supervisor_exe, &job).await.map(drop).map_err(|error| error.message)
    }
}

/// Returns the snapshots to keep, if a leader has listed them, and no job is about to add one.
fn listed(assignments: &Option<Assignments>) -> Option<&Listed> {
    let set = &assignments.as_ref().filter(|assignments| assignments.fresh)?.set;
    set.runs.values().all(|run| !run.is_local).then_some(&set.snapshots)
}
