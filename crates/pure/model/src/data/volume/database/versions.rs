//! Finds the database version that an image runs, and the files in a volume that tell which version wrote the data.

use super::commands::Database;
use super::value_in;
use crate::containers::shipped::join;
use crate::data::seed::Fingerprint;
use crate::path::clean;
use crate::services::storage::is_within;

/// The major versions that are looked for. From [`FIRST_WITH_OWN_FOLDER`] on, the official image has a folder for each.
const MAJORS: std::ops::RangeInclusive<u32> = 10..=40;
const FIRST_WITH_OWN_FOLDER: u32 = 18;

impl Database<'_> {
    /// Whether the server reads only the files of its own major version.
    pub fn is_bound_to_major(self) -> bool {
        self.server.is_bound_to_major
    }

    pub fn major_of_image(self, image_variables: &[String]) -> Option<u32> {
        self.server.version_variables.iter().find_map(|name| value_in(image_variables, name))?.parse().ok()
    }

    /// Returns the paths in the mount of the data at which a file may have the version.
    pub fn version_files(self) -> Vec<String> {
        let Some(mount) = self.data_mount().map(|index| &self.container.mounts[index]) else { return Vec::new() };
        let folder = super::folder_of(self.server, self.container);
        let named = folder.strip_prefix(&clean(&mount.target)).unwrap_or_default().trim_start_matches('/').to_owned();
        let own_folders = (FIRST_WITH_OWN_FOLDER..=*MAJORS.end()).map(|major| format!("{major}/docker"));
        let part = mount.volume.as_ref().map_or("", |options| options.subpath.trim_matches('/'));
        let folders = [named, String::new()].into_iter().chain(own_folders);
        folders.map(|folder| join(part, &join(&folder, self.server.first_file))).collect()
    }

    /// Reads one of [`Self::version_files`].
    pub fn major_in(content: Fingerprint) -> Option<u32> {
        MAJORS.into_iter().find(|major| content == Fingerprint::of(b'f', format!("{major}\n").as_bytes()))
    }

    /// The line that keeps the data in the folder of earlier images, if the spec has a mount there and names no other.
    pub fn line_for_usual_folder(self) -> Option<String> {
        let (variable, folder) = (self.server.folder_variable, self.server.folder);
        let is_mounted = self.container.mounts.iter().any(|mount| clean(&mount.target) == folder);
        let is_named = value_in(&self.container.env, variable).is_some();
        (self.is_bound_to_major() && is_mounted && !is_named).then(|| format!("{variable}={folder}"))
    }

    /// Whether the image would keep the data outside the folder of earlier images.
    pub fn leaves_usual_folder(self, image_variables: &[String]) -> bool {
        value_in(image_variables, self.server.folder_variable).is_some_and(|own| !is_within(own, self.server.folder))
    }
}
