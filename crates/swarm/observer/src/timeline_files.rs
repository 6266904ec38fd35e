//! Stores the swarm's event history (`skep timeline`) on disk, in one append-only file of JSON lines for each UTC day.
//! All calls block.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use skep_model::Timestamp;
use skep_model::monitoring::timeline::TimelineEntry;
use skep_monitor::timeline::{DAYS, Query, within_budget};
use skep_os::locked;

const SUFFIX: &str = ".jsonl";
/// Size from which a part for another manager ends with its line.
const PART_BYTES: u64 = 256 << 10;

pub(crate) struct TimelineFiles {
    folder: PathBuf,
    last_written: Mutex<Option<Day>>,
}

struct Day {
    name: String,
    file: File,
    bytes: u64,
    /// The hashes of its entries' times and ids.
    keys: HashSet<u64>,
}

fn key(entry: &TimelineEntry) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((&entry.time, &entry.id))
}

fn day_of(time: Timestamp) -> String {
    format!("{:.10}", time.sortable())
}

impl TimelineFiles {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder, last_written: Mutex::default() }
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    fn path(&self, day: &str) -> PathBuf {
        self.folder.join(format!("{day}{SUFFIX}"))
    }

    /// Returns the size of each day's file.
    pub(crate) fn days(&self) -> BTreeMap<String, u64> {
        let files = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        files
            .filter_map(|file| {
                Some((file.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned(), file.metadata().ok()?.len()))
            })
            .collect()
    }

    /// Skips a line that a power failure or a full disk has cut short.
    fn read(&self, day: &str) -> io::Result<impl Iterator<Item = TimelineEntry> + use<>> {
        let lines = BufReader::new(File::open(self.path(day))?).split(b'\n').map_while(Result::ok);
        Ok(lines.filter_map(|line| serde_json::from_slice(&line).ok()))
    }

    pub(crate) fn append(&self, entries: Vec<TimelineEntry>) -> io::Result<()> {
        let mut by_day = BTreeMap::<String, Vec<TimelineEntry>>::new();
        for entry in entries {
            if let Some(time) = Timestamp::parse_rfc3339(&entry.time) {
                by_day.entry(day_of(time)).or_default().push(entry);
            }
        }
        let mut last_written = locked(&self.last_written);
        for (name, entries) in by_day {
            // After an error the day is read again.
            let mut day = match last_written.take().filter(|day| day.name == name) {
                Some(day) => day,
                None => self.open(name)?,
            };
            // Each write begins with a newline, because the one before may have been cut short.
            let mut lines = Vec::new();
            for entry in entries.into_iter() {
                if day.keys.contains(&key(&entry)) {
                    continue;
                }
                let entry = within_budget(entry, day.bytes + lines.len() as u64);
                if day.keys.insert(key(&entry)) {
                    lines.push(b'\n');
                    serde_json::to_writer(&mut lines, &entry)?;
                }
            }
            if !lines.is_empty() {
                day.file.write_all(&lines)?;
                day.file.sync_data()?;
                day.bytes += lines.len() as u64;
            }
            *last_written = Some(day);
        }
        Ok(())
    }

    /// Also removes the oldest days, and the timelines of swarms that this host has left. Days are counted and not
    /// dated, so that a wrong clock removes nothing.
    fn open(&self, name: String) -> io::Result<Day> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        let file = File::options().create(true).append(true).mode(0o600).open(self.path(&name))?;
        let keys = self.read(&name)?.map(|entry| key(&entry)).collect();
        for old in self.days().keys().rev().skip(DAYS) {
            fs::remove_file(self.path(old))?;
        }
        for other in fs::read_dir(self.folder.with_file_name(""))?.flatten().filter(|other| other.path() != self.folder)
        {
            let _ = fs::remove_dir_all(other.path());
        }
        skep_os::file::sync_directory(&self.folder)?;
        Ok(Day { name, bytes: file.metadata()?.len(), file, keys })
    }

    /// Returns whole lines of a day, from this offset on.
    pub(crate) fn part(&self, day: &str, offset: u64) -> io::Result<Vec<u8>> {
        let _no_write = locked(&self.last_written);
        let mut file = BufReader::new(File::open(self.path(day))?);
        file.seek(SeekFrom::Start(offset))?;
        let mut lines = Vec::new();
        file.by_ref().take(PART_BYTES).read_to_end(&mut lines)?;
        file.read_until(b'\n', &mut lines)?;
        Ok(lines)
    }

    pub(crate) fn select(&self, query: &Query) -> io::Result<Vec<TimelineEntry>> {
        let wanted = day_of(query.since)..=day_of(query.until);
        let days = self.days().into_keys().rev().filter(|day| wanted.contains(day));
        let opened: Vec<_> = days.map(|day| self.read(&day)).collect::<io::Result<_>>()?;
        Ok(query.select(opened.into_iter().map(Iterator::collect)))
    }
}

#[cfg(test)]
mod tests {
    use skep_model::admin::access::Role;
    use skep_model::monitoring::overview::Tone;
    use skep_monitor::timeline::DAY_BYTES;

    use super::*;

    fn entry(seconds: i64) -> TimelineEntry {
        TimelineEntry {
            time: Timestamp::from_secs(seconds).sortable(),
            text: seconds.to_string(),
            ..TimelineEntry::default()
        }
    }

    fn texts(files: &TimelineFiles) -> Vec<String> {
        let query = Query::between(Role::Admin, None, None, 3);
        files.select(&query).unwrap().into_iter().map(|entry| entry.text).collect()
    }

    #[test]
    fn a_torn_line_costs_no_other_and_no_entry_is_stored_twice() {
        let folder = tempfile::tempdir().unwrap();
        let open = || TimelineFiles::new(folder.path().join("swarm"));
        open().append(vec![entry(1), entry(2)]).unwrap();
        let file = File::options().write(true).open(open().path("1970-01-01")).unwrap();
        file.set_len(file.metadata().unwrap().len() - 5).unwrap();
        open().append(vec![entry(3), entry(1)]).unwrap();
        assert_eq!(texts(&open()), ["1", "3"]);
    }

    #[test]
    fn the_size_is_bounded_and_a_full_day_still_takes_a_crash() {
        let folder = tempfile::tempdir().unwrap();
        let files = TimelineFiles::new(folder.path().join("swarm"));
        let large = |tone| {
            Vec::from_iter((0..200).map(|second| TimelineEntry {
                tone,
                lines: vec!["x".repeat(60_000)],
                ..entry(second)
            }))
        };
        files.append(large(Tone::Idle)).unwrap();
        files.append(vec![TimelineEntry { tone: Tone::Bad, ..entry(500) }]).unwrap();
        files.append(large(Tone::Bad)).unwrap();
        assert!(files.days()["1970-01-01"] <= DAY_BYTES);
        assert!(matches!(&texts(&files)[..], [_, crash, note] if crash == "500" && note.contains("missing")));
        files.append((1..40).map(|day| entry(day * 86_400)).collect()).unwrap();
        assert_eq!((files.days().len(), files.days().pop_first().unwrap().0.as_str()), (DAYS, "1970-01-10"));
    }
}
