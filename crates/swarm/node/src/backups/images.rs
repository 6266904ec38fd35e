//! Adds the images that are in no registry to each backup of the swarm's state, and loads these images again in a
//! restore (ADR 0043).
//!
//! Each image is saved once, as one snapshot. Every later backup of the state refers to that snapshot for as long as a
//! service uses the image.

use std::collections::BTreeSet;

use skep_backup::{Action, Backup, Expiry, Outcome, Repository, Source};
use skep_control::stacks::{image_of_pods, images_in_use, unpublished_image_of_tasks};
use skep_image::{ImageId, ProgressSender};
use skep_model::data::backup::{
    BackupTarget, Details, IMAGES, JobResult, RecoveryKey, Retention, SavedImage, Snapshot,
};
use skep_model::worker::images::pin_of;
use skep_store::View;
use tokio_util::io::ReaderStream;

use super::process::{CANCELLED, Input, UNEXPECTED};
use super::restore::only_file;
use super::work::{Result, Work};
use crate::sharing::only_on_nodes;

const ARCHIVE_FILE: &str = "image.tar";
const READ_BYTES: usize = 256 << 10;

impl Work {
    /// Only managers have these jobs, and they know the key.
    pub(super) fn recovery_key(&self) -> Result<RecoveryKey> {
        let view =
            self.member.upgrade().and_then(|member| member.manager()).ok_or("this node is no longer a manager")?.view();
        let mut keys = view.all::<BackupTarget>().map(|target| &target.spec.key);
        let key = keys.find(|key| key.restic_password(self.volume()) == self.order.password);
        Ok(key.ok_or("the backup target or its key was replaced meanwhile")?.clone())
    }

    pub(super) fn repository_of_images(&self) -> Result<Repository> {
        Ok(Repository::new(&self.recovery_key()?, IMAGES))
    }

    /// Saves the images that the target lacks, and adds all to the details. One that fails costs the state no backup.
    pub(super) async fn with_images(
        &self,
        view: &View,
        details: &Details,
        mut saved: Vec<SavedImage>,
    ) -> Result<Details> {
        let mut details = details.clone();
        if !view.has_full_backups() {
            return Ok(details);
        }
        let store = self.engine.images();
        for (name, is_unpublished) in images_in_use(view) {
            let pin = pin_of(name).filter(|pin| is_unpublished || saved.iter().any(|image| image.id == *pin));
            let id = match pin.or_else(|| unpublished_image_of_tasks(view, name)) {
                Some(id) => Ok(id.parse().ok()),
                // The node that made the image may be gone. A copy that this host got from that node is then the image.
                None => self.find_on_nodes(view, name).await.map(|id| {
                    let of_name = id.or_else(|| store.borrowed(name))?;
                    Some(image_of_pods(view, name).and_then(|id| id.parse().ok()).unwrap_or(of_name))
                }),
            };
            let image = match id {
                // A saved image stays in the backups until this host has a registry's image of that name.
                Ok(None) if store.resolve(name).is_err() => Ok(saved.iter().rfind(|it| it.name == name).cloned()),
                Ok(None) => Ok(None),
                Ok(Some(id)) => Box::pin(self.save_image(name, &id, &details.swarm, &mut saved)).await.map(Some),
                Err(reason) => Err(reason),
            };
            match image {
                Ok(image) => details.images.extend(image),
                Err(reason) => _ = details.unsaved_images.insert(name.to_owned(), format!("{reason:.300}")),
            }
        }
        Ok(details)
    }

    async fn find_on_nodes(&self, view: &View, name: &str) -> Result<Option<ImageId>> {
        let (Some(member), Ok(name)) = (self.member.upgrade(), name.parse()) else { return Ok(None) };
        let found = self.processes.cancel.run_until_cancelled(Box::pin(only_on_nodes(&member, view, &name))).await;
        found.ok_or(CANCELLED)?.map_err(|error| error.sentence())
    }

    /// Another swarm's do not count, because that swarm may remove them.
    /// The target is asked each time: its disk may have been changed.
    pub(super) async fn saved_images(&self, swarm: &str) -> Result<Vec<SavedImage>> {
        let action = Action::Catalog { key: self.recovery_key()?, names: vec![IMAGES.to_owned()] };
        // Without a listing the images are saved again, by jobs that wait longer for the target.
        let Ok(Outcome::Catalog { repositories }) = self.processes.perform(action, Input::Nothing).await else {
            return Ok(Vec::new());
        };
        let snapshots = repositories.into_values().flatten().flat_map(|listing| listing.snapshots);
        Ok(snapshots.filter(|snapshot| snapshot.details.swarm == swarm).filter_map(image_in).collect())
    }

    async fn save_image(
        &self,
        name: &str,
        id: &ImageId,
        swarm: &str,
        saved: &mut Vec<SavedImage>,
    ) -> Result<SavedImage> {
        if let Some(image) = saved.iter().find(|image| image.id == id.as_str()) {
            return Ok(SavedImage { name: name.to_owned(), ..image.clone() });
        }
        let fetched = self.processes.cancel.run_until_cancelled(self.engine.images().fetch_by_id(id)).await;
        fetched.ok_or(CANCELLED)?.map_err(|error| format!("no node has sent it: {}", error.sentence()))?;
        let images = vec![SavedImage { name: name.to_owned(), id: id.to_string(), ..SavedImage::default() }];
        let backup = Backup {
            source: Source::Hook { file_name: ARCHIVE_FILE.to_owned(), moment: crate::clock::now() },
            host: self.hostname.clone(),
            details: Details { swarm: swarm.to_owned(), images, ..Details::default() },
        };
        let action = Action::Backup { repository: self.repository_of_images()?, backup };
        let Outcome::Saved { snapshot, .. } =
            self.processes.perform(action, Input::Image { engine: &self.engine, id: id.as_str() }).await?
        else {
            return Err(UNEXPECTED.to_owned());
        };
        let image = image_in(snapshot).ok_or(UNEXPECTED)?;
        saved.push(image.clone());
        Ok(image)
    }

    /// Removes the images that none of these snapshots of the state names.
    pub(super) async fn forget_images(&self, states: &[Snapshot], of_states: Expiry) -> Result<()> {
        let keep = BTreeSet::from_iter(
            states.iter().flat_map(|state| &state.details.images).map(|image| image.snapshot.clone()),
        );
        if self.saved_images(&of_states.owner).await?.iter().all(|image| keep.contains(&image.snapshot)) {
            return Ok(());
        }
        let (repository, keep) = (self.repository_of_images()?, Vec::from_iter(keep));
        let action =
            Action::Forget { repository, expiry: Expiry { retention: Retention::default(), keep, ..of_states } };
        self.processes.perform(action, Input::Nothing).await.map(drop)
    }

    /// Loads as many as it can, and fails with the first that it could not.
    pub(super) async fn restore_images(&self, images: &[SavedImage]) -> Result<JobResult> {
        let mut result = Ok(());
        for image in images {
            result = result.and(self.restore_image(image).await.map_err(|reason| format!("{}: {reason}", image.name)));
        }
        result.map(|()| JobResult::Restored)
    }

    async fn restore_image(&self, image: &SavedImage) -> Result<()> {
        let store = self.engine.images();
        if store.resolve(&image.id).is_err() {
            let scratch = self.scratch_folder().await?;
            let action = Action::Restore {
                repository: self.repository(),
                snapshot: image.snapshot.clone(),
                folder: scratch.data(),
            };
            self.processes.perform(action, Input::Nothing).await?;
            let file = only_file(&scratch.data()).and_then(std::fs::File::open).map_err(|error| error.to_string())?;
            let archive = Box::pin(ReaderStream::with_capacity(tokio::fs::File::from(file), READ_BYTES));
            store.load(archive, Vec::new(), ProgressSender::silent()).await.map_err(|error| error.sentence())?;
        }
        let tag = image
            .name
            .split('@')
            .next()
            .filter(|tag| *tag != image.id && (*tag == image.name || store.resolve(tag).is_err()));
        match tag {
            Some(tag) => store.tag(&image.id, tag).await.map_err(|error| error.sentence()),
            None => Ok(()),
        }
    }
}

fn image_in(mut snapshot: Snapshot) -> Option<SavedImage> {
    let image = snapshot.details.images.pop()?;
    Some(SavedImage { snapshot: snapshot.id, bytes: snapshot.bytes, ..image })
}
