//! Removes volumes: at a user's request, with their container, and in a prune.

use std::collections::BTreeMap;

use serde_json::json;
use skep_image::{Filter, Filters, ObjectEvent, ObjectKind};
use skep_model::Labels;
use skep_os::file::sync_directory;
use skep_os::{locked, try_blocking};

use super::devices::name_is_taken;
use super::markers::SET_ASIDE;
use super::{ANONYMOUS_LABEL, Entry, IfMarked, VolumeStore, deletion, plugins};
use crate::boxed;
use crate::volume::types::VolumePruneReport;
use crate::volume::{Result, VolumeError, local};

const PRUNE_FILTERS: [&str; 3] = ["all", "label", "label!"];

impl VolumeStore {
    /// Removes a volume at a user's request. The data of a swarm's volume is set aside. With `force`, a missing volume
    /// is no error.
    #[boxed]
    pub async fn remove(&self, name: &str, force: bool) -> Result<()> {
        if !force && self.has_marker_file(name) {
            self.homes()
                .check_removal(name, &self.inner.root.join(SET_ASIDE).to_string_lossy())
                .map_err(VolumeError::Conflict)?;
        }
        self.remove_if(name, force, IfMarked::Remove).await?;
        self.await_end_of_home(name).await;
        Ok(())
    }

    /// Removes a volume that the engine made for a container, unless it has got a marker since.
    pub(crate) async fn remove_unmarked(&self, name: &str) -> Result<()> {
        self.remove_if(name, true, IfMarked::Keep).await
    }

    async fn remove_if(&self, name: &str, force: bool, if_marked: IfMarked) -> Result<()> {
        let entry = match self.entry(name) {
            Err(VolumeError::NoSuchVolume(_)) if force => return Ok(()),
            found => found?,
        };
        if entry.saved.device.is_some() && if_marked == IfMarked::Remove {
            let (store, name) = (self.clone(), name.to_owned());
            return try_blocking(move || store.remove_device(&name)).await;
        }
        let _alone = entry.busy.lock().await;
        let removed = {
            let mut volumes = self.volumes();
            match volumes.get(name) {
                None => return Ok(()),
                Some(entry) if entry.saved.device.is_some() => return Err(name_is_taken(name)),
                Some(entry) => {
                    self.check_removable(name, entry)?;
                    volumes.remove(name)
                }
            }
        };
        let Some(removed) = removed else { return Ok(()) };
        let store = self.clone();
        let (mut options, path_name) = (removed.saved.options.clone(), name.to_owned());
        let outcome = async {
            if let Some(driver) = &entry.saved.plugin {
                options.clear();
                // With `force`, this host forgets the volume of a plugin that is gone.
                if let Err(error) = plugins::call(driver, "Remove", name, json!({})).await
                    && !force
                {
                    return Err(error);
                }
            }
            try_blocking(move || store.remove_files(&path_name, &options, if_marked)).await
        };
        if let Err(error) = outcome.await {
            // Its files are still there, so the volume still exists.
            self.volumes().entry(name.to_owned()).or_insert(removed);
            self.note_change();
            return Err(error);
        }
        self.emit("destroy", name, entry.driver(), BTreeMap::new());
        Ok(())
    }

    pub(super) fn check_removable(&self, name: &str, entry: &Entry) -> Result<()> {
        if !entry.references.is_empty() || !entry.mounts.is_empty() {
            let containers = entry.references.union(&entry.mounts.keys().cloned().collect()).cloned().collect();
            return Err(VolumeError::InUse { name: name.to_owned(), containers });
        }
        self.check_unsealed(name, entry)
    }

    fn remove_files(&self, name: &str, options: &BTreeMap<String, String>, if_marked: IfMarked) -> Result<()> {
        let data = self.data_dir(name);
        local::unmount_options(options, &data)?;
        deletion::check_has_no_mount(&self.inner.root.join(name))?;
        if if_marked == IfMarked::Remove && self.homes().keeps_removed(name) && self.set_aside_removed(name)? {
            return Ok(());
        }
        let scratch = self.scratch();
        {
            let _layout = locked(&self.inner.layout);
            self.check_is_no_device(name)?;
            self.take_away(name, &scratch, if_marked)?;
        }
        // Otherwise a power failure could bring the volume back with a part of its files.
        match sync_directory(&self.inner.root) {
            Ok(()) => deletion::delete(&scratch),
            Err(error) => {
                tracing::warn!(volume = name, %error, "could not delete the files of a removed volume, the next start will");
            }
        }
        Ok(())
    }

    /// Removes anonymous volumes that no container references; with `all=true`, named ones, too. Volumes with a
    /// marker stay. Supported filters: all, label, label!.
    #[boxed]
    pub async fn prune(&self, filters: &Filters) -> Result<VolumePruneReport> {
        let filter = Filter::new(filters, &PRUNE_FILTERS).map_err(VolumeError::Invalid)?;
        let all = filter.flag("all", false).map_err(VolumeError::Invalid)?;
        let candidates: Vec<String> = {
            let volumes = self.volumes();
            let unused = |name: &str, entry: &Entry| {
                let labels: &Labels = &entry.saved.labels;
                // A volume with options or of a plugin stays, as in Docker: its data may be elsewhere.
                self.is_dangling(name, entry)
                    && entry.saved.options.is_empty()
                    && entry.saved.plugin.is_none()
                    && (all || labels.contains_key(ANONYMOUS_LABEL))
                    && filter.labels_match(labels)
            };
            volumes.iter().filter(|(name, entry)| unused(name, entry)).map(|(name, _)| name.clone()).collect()
        };
        let mut report = VolumePruneReport::default();
        for name in candidates {
            let size = self.usage(&name).await.map_or(0, |usage| usage.size_bytes);
            match self.remove_if(&name, false, IfMarked::Keep).await {
                Ok(()) => {
                    report.deleted.push(name);
                    report.reclaimed_bytes += size;
                }
                Err(error) => tracing::warn!(volume = name, %error, "could not prune a volume"),
            }
        }
        let attributes = BTreeMap::from([("reclaimed".to_owned(), report.reclaimed_bytes.to_string())]);
        let event = ObjectEvent { kind: ObjectKind::Volume, action: "prune", id: String::new(), attributes };
        (self.inner.events)(event);
        Ok(report)
    }
}
