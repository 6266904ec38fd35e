//! Reads a backup target on behalf of a user. Each call runs a child process, and has a time limit.

use skep_access::{Listing, OtherTarget, StateChoice, TargetContent};
use skep_backup::Repository;
use skep_cluster::{NodeError, Result};
use skep_control::recovery::Source;
use skep_model::NodeId;
use skep_model::data::backup::{BackupTarget, RecoveryKey, SWARM_STATE, Snapshot, Target, TargetSlot};
use skep_model::monitoring::overview::SnapshotFile;
use skep_store::View;

use super::Node;
use crate::boxed;
use crate::config::RestoreRequest;

/// An entry of a snapshot in one of the swarm's targets.
pub struct SnapshotPath {
    pub slot: TargetSlot,
    pub volume: String,
    pub snapshot: String,
    pub path: String,
}

/// A swarm's state in a target. `snapshot` and `swarm` are beginnings, or empty.
pub struct StateInTarget {
    pub target: Target,
    pub key: RecoveryKey,
    pub snapshot: String,
    pub swarm: String,
    /// True if the old hosts are lost, and this one takes their place and their data.
    pub with_data: bool,
}

impl Node {
    /// Proves that this host can write to the target, and prepares an empty one for backups with this key.
    #[boxed]
    pub async fn probe_backup_target(&self, target: Target, key: RecoveryKey) -> Result<TargetContent> {
        self.inner.host().backups.queries.probe(target, &key).await
    }

    fn backup_target(&self, slot: TargetSlot) -> Result<BackupTarget> {
        let stored = self.view()?.backup_target(slot).map(|stored| stored.spec.clone());
        stored.ok_or_else(|| {
            NodeError::BadRequest(
                "this swarm has no such backup target; set one with `skep backup target set`".to_owned(),
            )
        })
    }

    /// Lists the snapshots of these volumes in a target of the swarm, or all that it has if `names` is empty.
    #[boxed]
    pub async fn backup_catalog(&self, slot: TargetSlot, names: Vec<String>) -> Result<Vec<Listing>> {
        let BackupTarget { target, key, .. } = self.backup_target(slot)?;
        self.inner.host().backups.queries.catalog(target, key, names).await
    }

    #[boxed]
    pub async fn backup_files(&self, at: &SnapshotPath) -> Result<Vec<SnapshotFile>> {
        let BackupTarget { target, key, .. } = self.backup_target(at.slot)?;
        self.inner
            .host()
            .backups
            .queries
            .browse(target, Repository::new(&key, &at.volume), at.snapshot.clone(), at.path.clone())
            .await
    }

    #[boxed]
    pub async fn backup_file(&self, at: &SnapshotPath) -> Result<std::fs::File> {
        let BackupTarget { target, key, .. } = self.backup_target(at.slot)?;
        self.inner
            .host()
            .backups
            .queries
            .fetch(target, Repository::new(&key, &at.volume), at.snapshot.clone(), &at.path)
            .await
    }

    /// Restores the swarm whose state is in a target. Returns this node's id and the plan.
    #[boxed]
    pub async fn restore_from_target(
        &self,
        request: RestoreRequest,
        from: StateInTarget,
    ) -> Result<(NodeId, Vec<String>)> {
        self.inner.may_restore(&request)?;
        let StateInTarget { mut target, key, snapshot, swarm, with_data } = from;
        let queries = &self.inner.host().backups.queries;
        let mut choice = self.choose_state(&target, &key, &snapshot, &swarm).await?;
        let mut listings =
            if with_data { Some(queries.catalog(target.clone(), key.clone(), Vec::new()).await?) } else { None };
        if let Some(named) = listings.as_ref().filter(|_| snapshot.is_empty())
            && let Some((other, listed)) = self.newer_target(&target, &key, named, &mut choice).await
        {
            choice = self.choose_state(&other, &key, "", &swarm).await?;
            choice.notes.push(format!("The data comes from the other target, {other}, whose backups are newer."));
            (target, listings) = (other, Some(listed));
        }
        let StateChoice { snapshot: state, until, newest, mut notes } = choice;
        let (file, seal) = queries.fetch_state(target.clone(), &key, &state).await?;
        let newest = match newest {
            Some(newest) => match self.read_state(&target, &key, &newest).await {
                Ok(view) => Some(view),
                // A damaged backup is a reason to choose an older one.
                Err(error) => {
                    notes.push(format!("Tokens, accounts and keys that were removed since are not known: {error}."));
                    None
                }
            },
            None => None,
        };
        let source = Source { target, key, state, newest, until, listings };
        let (node_id, plan) = self.inner.restore(RestoreRequest { key: seal, ..request }, file, Some(source)).await?;
        Ok((node_id, [plan, notes].concat()))
    }

    async fn choose_state(&self, target: &Target, key: &RecoveryKey, id: &str, swarm: &str) -> Result<StateChoice> {
        let listed =
            self.inner.host().backups.queries.catalog(target.clone(), key.clone(), vec![SWARM_STATE.to_owned()]);
        let states = listed.await?.pop().unwrap_or_default();
        if let Some(problem) = states.problem {
            return Err(NodeError::BadRequest(problem));
        }
        StateChoice::of(&states, id, swarm, crate::clock::now())
            .map_err(|reason| NodeError::BadRequest(format!("cannot restore from {target}: {reason}")))
    }

    /// Returns the lost swarm's other target with its listings, if the recovery is to use that one. Otherwise the
    /// choice gets a note on what that target may have.
    async fn newer_target(
        &self,
        named: &Target,
        key: &RecoveryKey,
        listings: &[Listing],
        choice: &mut StateChoice,
    ) -> Option<(Target, Vec<Listing>)> {
        let lost = self.read_state(named, key, &choice.snapshot).await.ok()?;
        let other = lost.backup_target(skep_control::recovery::slot_of(&lost, named, listings).other())?;
        let other = other.spec.target.clone();
        let listed = self.inner.host().backups.queries.catalog(other.clone(), key.clone(), Vec::new()).await;
        let volumes = OtherTarget::wanted_volumes(&lost);
        let problem = match listed {
            Err(error) => error.to_string(),
            Ok(ref listed) if let Some(problem) = listed.iter().find_map(|it| it.problem.as_ref()) => problem.clone(),
            Ok(listed) => {
                match OtherTarget::compare(&choice.snapshot, &volumes, listings, &listed, crate::clock::now()) {
                    OtherTarget::IsAhead => return Some((other, listed)),
                    OtherTarget::HasNewer(names) if names.is_empty() => return None,
                    OtherTarget::HasNewer(names) => {
                        let names = names.join(", ");
                        choice.notes.push(format!(
                            "The other target, {other}, has newer backups of {names}, but not of all volumes. To use \
                         it, recover from there."
                        ));
                        return None;
                    }
                }
            }
        };
        choice.notes.push(format!("The other target, {other}, may have newer backups, but cannot be read: {problem}."));
        None
    }

    async fn read_state(&self, target: &Target, key: &RecoveryKey, snapshot: &Snapshot) -> Result<View> {
        let (file, seal) = self.inner.host().backups.queries.fetch_state(target.clone(), key, snapshot).await?;
        skep_os::blocking(move || crate::backup::open(&file, &seal)).await
    }
}
