//! Finds the database version that an image runs, and the files in a volume that tell which version wrote the data.

use super::commands::Database;
use super::servers::{Reads, SERVERS};
use crate::containers::shipped::join;
use crate::data::seed::Fingerprint;
use crate::path::clean;
use crate::services::storage::is_within;

/// The major versions that are looked for. From [`FIRST_WITH_OWN_FOLDER`] on, the official image has a folder for each.
const MAJORS: std::ops::RangeInclusive<u32> = 10..=40;
const FIRST_WITH_OWN_FOLDER: u32 = 18;

/// Whether a line of an image's variables tells something about its database.
pub fn is_about_database(line: &str) -> bool {
    let name = line.split('=').next().unwrap_or_default();
    !name.is_empty()
        && SERVERS.iter().any(|server| server.version_variables.contains(&name) || name == server.folder_variable)
}

/// A series of releases, within which the files have one format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    major: u32,
    minor: u32,
}

impl Series {
    /// Takes `8.0.4`, or a package's version such as `1:11.8.2+maria`.
    fn parse(version: &str) -> Option<Self> {
        let without_epoch = version.rsplit(':').next()?;
        let mut numbers = without_epoch.split(|letter: char| !letter.is_ascii_digit()).map(str::parse);
        Some(Self { major: numbers.next()?.ok()?, minor: numbers.next()?.ok()? })
    }
}

impl std::fmt::Display for Series {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}.{}", self.major, self.minor)
    }
}

/// A change of version that the server's makers rule out for existing files.
#[derive(Debug, PartialEq, Eq)]
pub struct UnsupportedStep {
    pub from: Series,
    pub to: Series,
    /// The major version that must run first, or `None` for a downgrade.
    pub next_major: Option<u32>,
}

fn value_in<'a>(lines: &'a [String], name: &str) -> Option<&'a str> {
    lines.iter().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
}

impl Database<'_> {
    /// Whether the server reads only the files of its own major version.
    pub fn is_bound_to_major(self) -> bool {
        self.server.reads == Reads::OwnMajor
    }

    pub fn major_of_image(self, image_variables: &[String]) -> Option<u32> {
        self.server.version_variables.iter().find_map(|name| value_in(image_variables, name))?.parse().ok()
    }

    /// Compares two images by their variables. Those of different makers, such as Redis and Valkey, are not compared.
    pub fn unsupported_step(self, old_image: &[String], new_image: &[String]) -> Option<UnsupportedStep> {
        let series = |image, name| Series::parse(value_in(image, name)?);
        let mut names = self.server.version_variables.iter();
        let (from, to) = names.find_map(|name| series(old_image, name).zip(series(new_image, name)))?;
        let next_major = from.major.saturating_add(1);
        let is_skipping = self.server.reads == Reads::PreviousMajor && to.major > next_major;
        (to < from || is_skipping).then_some(UnsupportedStep {
            from,
            to,
            next_major: is_skipping.then_some(next_major),
        })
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::task::ContainerSpec;

    #[test]
    fn only_a_downgrade_and_a_skipped_version_of_mongodb_are_unsupported() {
        for (image, old, new, expected) in [
            ("mariadb", "MARIADB_VERSION=1:11.8.2+maria", "MARIADB_VERSION=1:11.4.9+maria", Some(None)),
            ("mariadb", "MARIADB_VERSION=1:10.6.2+maria", "MARIADB_VERSION=1:10.11.9+maria", None),
            ("mariadb", "MARIADB_VERSION=1:10.6.2+maria", "MARIADB_VERSION=1:12.0.1+maria", None),
            ("mariadb", "MYSQL_VERSION=5.7.44-1.el7", "MARIADB_VERSION=1:5.5.1+maria", None),
            ("mysql", "MYSQL_VERSION=8.4.3-1.el9", "MYSQL_VERSION=8.0.40-1.el9", Some(None)),
            ("mongo", "MONGO_VERSION=6.0.20", "MONGO_VERSION=8.0.4", Some(Some(7))),
            ("mongo", "MONGO_VERSION=7.0.20", "MONGO_VERSION=8.0.4", None),
            ("redis", "REDIS_VERSION=7.4.2", "REDIS_VERSION=7.4.1", None),
            ("redis", "REDIS_VERSION=7.4.2", "REDIS_VERSION=unstable", None),
        ] {
            let container = ContainerSpec { image: image.into(), ..ContainerSpec::default() };
            let step = Database::of(&container).unwrap().unsupported_step(&[old.to_owned()], &[new.to_owned()]);
            assert_eq!(step.map(|step| step.next_major), expected, "{old} to {new}");
        }
    }
}
