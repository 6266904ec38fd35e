//! Finds the database version that an image runs, and the folders in a volume that may have its files.

use super::commands::Database;
use super::value_in;
use crate::containers::shipped::join;
use crate::path::clean;
use crate::services::storage::is_within;

/// The major versions for which a folder is looked for. From 18 on, the official image has one for each.
const MAJORS_WITH_OWN_FOLDER: std::ops::RangeInclusive<u32> = 18..=40;

impl Database<'_> {
    /// Whether the server reads only the files of its own major version.
    pub fn is_bound_to_major(self) -> bool {
        self.server.is_bound_to_major
    }

    /// `facts` are those of an image, or of [files](super::files).
    pub fn major_in(self, facts: &[String]) -> Option<u32> {
        self.server.version_variables.iter().find_map(|name| value_in(facts, name))?.parse().ok()
    }

    /// Returns the paths in the volume of the data at which the server's files may be, the likeliest first.
    pub fn folders_in_volume(self) -> Vec<String> {
        let Some(mount) = self.data_mount().map(|index| &self.container.mounts[index]) else { return Vec::new() };
        let folder = super::folder_of(self.server, self.container);
        let named = folder.strip_prefix(&clean(&mount.target)).unwrap_or_default().trim_start_matches('/').to_owned();
        let mut folders = vec![named];
        if self.is_bound_to_major() {
            folders.push(String::new());
            folders.extend(MAJORS_WITH_OWN_FOLDER.map(|major| format!("{major}/docker")));
        }
        let part = mount.volume.as_ref().map_or("", |options| options.subpath.trim_matches('/'));
        folders.iter().map(|folder| join(part, folder)).collect()
    }

    /// Chooses among the facts of several folders those that a server of this image would meet.
    pub fn choose_files<'a>(
        self,
        folders: impl Iterator<Item = &'a [String]>,
        image: &[String],
    ) -> Option<&'a [String]> {
        let is_own =
            |facts: &&[String]| self.server.version_variables.iter().any(|name| value_in(facts, name).is_some());
        let mut own = folders.filter(is_own);
        if !self.is_bound_to_major() {
            return own.next();
        }
        // After `pg_upgrade`, both versions have a folder.
        own.max_by_key(|facts| (self.major_in(facts) == self.major_in(image), self.major_in(facts)))
    }

    /// The line that keeps the data in the folder of earlier images, if the spec has a mount there and names no other.
    pub fn line_for_usual_folder(self) -> Option<String> {
        let (variable, folder) = (self.server.folder_variables.first()?, self.server.folder);
        let is_mounted = self.container.mounts.iter().any(|mount| clean(&mount.target) == folder);
        let is_named = value_in(&self.container.env, variable).is_some();
        (is_mounted && !is_named).then(|| format!("{variable}={folder}"))
    }

    /// Whether the image would keep the data outside the folder of earlier images.
    pub fn leaves_usual_folder(self, image_variables: &[String]) -> bool {
        let own = self.server.folder_variables.first().and_then(|name| value_in(image_variables, name));
        own.is_some_and(|own| !is_within(own, self.server.folder))
    }

    /// Whether a `VOLUME` of the image only lies around the mount of the data, as that of PostgreSQL 18 does.
    pub fn is_around_data(self, volume: &str) -> bool {
        let Some(index) = self.data_mount().filter(|_| self.is_bound_to_major()) else { return false };
        let (data, volume) = (clean(&self.container.mounts[index].target), clean(volume));
        data != volume && is_within(&data, &volume)
    }
}
