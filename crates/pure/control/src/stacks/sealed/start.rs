//! The first stages of a sealed copy: a fresh backup of production's data, and the creation of the copy's stack.

use skep_access::{SealedStack, seal};
use skep_model::data::backup::{BackupRun, Work as BackupWork};
use skep_model::deploys::stack::previews::Preview;
use skep_model::deploys::stack::sealed::{CopyPurpose, CopyStage, FreeRoom};
use skep_model::deploys::stack::{DataStep, Failure, Origin, Revision, Source, Stack};
use skep_model::id::base36_25;
use skep_model::resource::{Owner, Resource, ResourceKey};
use skep_store::Change;

use super::{Work, failure, room};

/// The author of a copy's revisions.
const AUTHOR: &str = "sealed copy";

impl<'a> Work<'a> {
    /// Returns the revision of production that is tried.
    pub(super) fn release(&self) -> Option<&'a Revision> {
        match self.request.purpose {
            CopyPurpose::Release(number) => self.view.revision(&self.request.production, number),
            CopyPurpose::BackupCheck(_) => None,
        }
    }

    fn seal(&mut self) -> Result<SealedStack, Failure> {
        let release = self.release().map(|revision| &revision.content);
        seal(self.view, &self.request.production, release, &mut || self.ids.next_id())
            .map_err(|reason| failure(format!("the stack cannot be sealed: {reason}")))
    }

    /// A release is tried on the present data, because a migration may fail only on today's rows.
    pub(super) fn begin(&mut self) -> Result<(), Failure> {
        self.progress.began_at = self.plan.now();
        let volumes = self.seal()?.original_volumes();
        let takes_backup = self.release().is_some_and(|revision| revision.data_step != DataStep::Skip);
        if !takes_backup || volumes.is_empty() || self.view.is_rehearsal() {
            self.progress.stage = CopyStage::Measuring;
            return Ok(());
        }
        let name = base36_25(self.ids.next_id());
        let run = BackupRun { is_extra: true, ..BackupRun::new(BackupWork::Backup(volumes), true) };
        self.plan.push(self.view.put(Resource::new(&name, run)));
        self.progress.stage = CopyStage::BackingUp(name);
        Ok(())
    }

    pub(super) fn await_backup(&mut self, run: &str) -> Result<(), Failure> {
        let interrupted = || failure("the backup for the copy was interrupted; deploy again".to_owned());
        let run = self.view.get::<BackupRun>(run).ok_or_else(interrupted)?;
        let volumes = run.spec.work.volumes();
        if let Some((name, reason)) = run.status.failures.iter().find(|(name, _)| volumes.contains(name.as_str())) {
            return Err(failure(format!(
                "the backup of {name} for the copy failed: {reason}. With --no-backup, the copy gets the last backup"
            )));
        }
        if volumes.iter().all(|name| run.status.results.contains_key(*name)) {
            self.progress.stage = CopyStage::Measuring;
        }
        Ok(())
    }

    /// Stores the copy's stack with all its revisions. The first revision is wanted, and restores the data.
    pub(super) fn create(&mut self, free: &FreeRoom) -> Result<(), Failure> {
        let (view, production) = (self.view, &self.request.production);
        let mut copy = self.seal()?;
        let volumes = copy.restorations(view).map_err(failure)?;
        let placed = room::place(view, production, &mut copy, &volumes, free);
        self.lacks_room = placed.is_err();
        let nodes = placed.map_err(failure)?;

        for network in copy.networks() {
            let refused = |refused| failure(format!("the copy's network was refused: {refused}"));
            self.plan.try_push(Change::CreateNetwork(Box::new(network.clone()))).map_err(refused)?;
        }
        let SealedStack { name, present, release, notes, .. } = copy;
        let has_present = !present.services.is_empty();
        self.progress.stage = if has_present { CopyStage::Starting } else { CopyStage::Releasing };
        self.progress.data_from = volumes.values().map(|restoration| restoration.snapshot.moment).min();
        (self.progress.nodes, self.progress.notes) = (nodes, notes.into_iter().collect());

        let preview = Preview { sealed_copy_of: Some(production.clone()), ..Preview::default() };
        self.plan.push(view.put(Resource::new(&name, preview)));
        self.plan.push(view.put(Resource::new(&name, Stack { wanted: 1, ..Stack::default() })));
        let mut restore = (!volumes.is_empty()).then_some(DataStep::Restore(volumes));
        for (content, number) in has_present.then_some(present).into_iter().chain(release).zip(1..) {
            let revision = Revision {
                stack: name.clone(),
                number,
                origin: Origin::Files,
                author: AUTHOR.to_owned(),
                content,
                source: Source::default(),
                takes_back_writers: false,
                data_step: restore.take().unwrap_or(DataStep::Skip),
                is_tried: false,
            };
            let owner = Owner::Resource(ResourceKey::of::<Stack>(&name));
            self.plan.push(view.put(Resource::new(&Revision::key(&name, number), revision).owned_by(Some(owner))));
        }
        self.progress.stack = name;
        Ok(())
    }
}
