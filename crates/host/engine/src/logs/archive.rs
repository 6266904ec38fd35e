//! Keeps the logs of tasks whose containers were removed, up to a limit of disk space. All calls block.
//!
//! Each log has a folder with the log files and [`SOURCE_FILE`], which names the task. The folder's modification time
//! records when the container was removed.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use skep_model::Timestamp;
use skep_model::clock::removal_time;
use skep_model::monitoring::timeline::RETENTION;

use super::reader::rotated;

const SOURCE_FILE: &str = "source.json";
const LOG_FILE: &str = "json.log";
/// Limit of the logs that are kept.
const MAX_LOGS: u64 = 2000;

/// The task that wrote a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Source {
    pub(crate) stack: String,
    pub(crate) service: String,
    pub(crate) task: String,
    /// Such as `web.1`, or `web.1.vpn` in a pod.
    pub(crate) name: String,
}

pub(crate) struct Archive(pub(crate) PathBuf);

struct Kept {
    removed_at: Timestamp,
    folder: PathBuf,
    cost: u64,
}

impl Archive {
    /// Moves a container's log files here. Returns their size.
    pub(crate) fn keep(&self, container_id: &str, log: &Path, source: &Source) -> io::Result<u64> {
        let files = Vec::from_iter(rotated(log).into_iter().chain([log.to_owned()]));
        let bytes = files.iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum();
        if bytes == 0 {
            return Ok(0);
        }
        let folder = self.0.join(container_id);
        std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700).create(&folder)?;
        fs::write(folder.join(SOURCE_FILE), serde_json::to_vec(source)?)?;
        for file in files {
            let suffix = file.to_string_lossy().replacen(&*log.to_string_lossy(), "", 1);
            fs::rename(&file, folder.join(format!("{LOG_FILE}{suffix}")))?;
        }
        Ok(bytes)
    }

    /// Returns the newest file of each log. One whose source a power failure has lost has an empty one.
    pub(crate) fn logs(&self) -> impl Iterator<Item = (PathBuf, Source)> + use<> {
        fs::read_dir(&self.0).into_iter().flatten().flatten().map(|folder| {
            let source =
                fs::read(folder.path().join(SOURCE_FILE)).ok().and_then(|json| serde_json::from_slice(&json).ok());
            (folder.path().join(LOG_FILE), source.unwrap_or_default())
        })
    }

    /// Removes the logs that are too old, and then the oldest of the service that has the most, so that a crash loop
    /// pushes out only its own.
    pub(crate) fn trim(&self, budget: u64, now: Timestamp, steady_since: Timestamp) {
        let mut by_service = BTreeMap::<String, Vec<Kept>>::new();
        for (log, source) in self.logs() {
            let folder = log.with_file_name("");
            let Ok(metadata) = folder.metadata() else { continue };
            let removed_at = Timestamp(Timestamp::from_secs(metadata.mtime()).0.saturating_add(metadata.mtime_nsec()));
            if removal_time(removed_at.plus(RETENTION), RETENTION, steady_since) < now {
                remove(&folder);
                continue;
            }
            let bytes: u64 = fs::read_dir(&folder)
                .into_iter()
                .flatten()
                .filter_map(|file| Some(file.ok()?.metadata().ok()?.len()))
                .sum();
            by_service.entry(source.service).or_default().push(Kept {
                removed_at,
                folder,
                cost: bytes.max(budget / MAX_LOGS),
            });
        }
        by_service
            .values_mut()
            .for_each(|logs| logs.sort_by_key(|log| std::cmp::Reverse(log.removed_at.believed(now))));
        let cost = |logs: &[Kept]| logs.iter().map(|log| log.cost).sum::<u64>();
        while by_service.values().map(|logs| cost(logs)).sum::<u64>() > budget
            && let Some(oldest) = by_service.values_mut().max_by_key(|logs| cost(logs)).and_then(Vec::pop)
        {
            remove(&oldest.folder);
        }
    }
}

fn remove(folder: &Path) {
    if let Err(error) = fs::remove_dir_all(folder)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, folder = %folder.display(), "cannot remove the log of an ended task");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_loop_pushes_out_only_its_own_logs_and_all_end_after_30_days() {
        let folder = tempfile::tempdir().unwrap();
        let (archive, log) = (Archive(folder.path().join("kept")), folder.path().join("x-json.log"));
        for (number, service) in ["db"].into_iter().chain(["looping"; 9]).enumerate() {
            fs::write(&log, [b'x'; 1000]).unwrap();
            let source = Source { service: service.to_owned(), ..Source::default() };
            assert_eq!(archive.keep(&number.to_string(), &log, &source).unwrap(), 1000);
        }
        let now = skep_os::clock::now();
        archive.trim(4500, now, now);
        let mut services = Vec::from_iter(archive.logs().map(|(_, source)| source.service));
        services.sort();
        assert_eq!(services, ["db", "looping", "looping", "looping"]);
        let later = now.plus(RETENTION * 2);
        archive.trim(4500, later, later);
        assert_eq!(archive.logs().count(), 4, "a clock that has jumped removes nothing");
        archive.trim(4500, later, now);
        assert_eq!(archive.logs().count(), 0);
    }
}
