//! Compares a volume's files with its *seed*. The seed is the files of a Compose project that a deploy copies into a
//! writable volume (ADR 0033).
//!
//! The comparison is three-way, between the new seed, the record of what the last deploy copied, and the volume's
//! files. A deploy uses the comparison to refuse changes that would lose data. The volume's node uses the same
//! comparison to decide what to copy, so the deploy and the node agree. All paths are relative to the volume's root.
//! [`names`] guesses from a file's name whether the file is code or data.

pub mod names;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::containers::shipped::{Entry, FileRules, FileTree, ancestors, is_in, is_in_any, join, split};

/// Name in its volume of a mounted path that is a single file. The container mounts only that file.
pub const SINGLE_FILE: &str = "file";
/// Name in the volume of a record that is too large for an extended attribute.
pub const RECORD_FILE: &str = ".skep-seed";
/// Limit of a [`SurveyQuery`] and of a [`Survey`] as JSON, in bytes.
pub const MAX_SURVEY_BYTES: usize = 64 << 20;

/// The first bits of a hash of an entry's kind and content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Fingerprint(pub u64);

impl Fingerprint {
    /// Stands for what no seed can hold, such as a socket or a very large file.
    pub const FOREIGN: Self = Self(1);

    /// `kind` and `content` are as in [`Entry::parts`].
    pub fn of(kind: u8, content: &[u8]) -> Self {
        let hash = Sha256::new_with_prefix([kind]).chain_update(content).finalize();
        Self(hash.iter().take(8).fold(0, |bits, byte| bits << 8 | u64::from(*byte)))
    }

    pub fn of_folder() -> Self {
        static FOLDER: std::sync::LazyLock<Fingerprint> = std::sync::LazyLock::new(|| Fingerprint::of(b'd', &[]));
        *FOLDER
    }

    pub fn is_folder(self) -> bool {
        self == Self::of_folder()
    }
}

/// An entry of a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Seeded {
    pub content: Fingerprint,
    pub mode: u32,
    /// Only in a record: a task had made the same file before it was shipped. Edits arrive, but nothing removes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_task: bool,
}

/// The entries that were seeded, by path.
pub type Record = BTreeMap<String, Seeded>;

/// The shipped files for some parts of one volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seed {
    /// The mounted parts. The seed says nothing about other paths.
    pub parts: BTreeSet<String>,
    pub entries: Record,
    /// The files that are not text.
    pub binaries: BTreeSet<String>,
}

/// A question to a volume's home.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SurveyQuery {
    /// Paths to look at beside the recorded ones.
    pub paths: BTreeSet<String>,
    /// Folders in which a database may have its files.
    pub database_folders: BTreeSet<String>,
}

impl SurveyQuery {
    pub fn of_paths(paths: impl IntoIterator<Item = String>) -> Self {
        Self { paths: paths.into_iter().collect(), ..Self::default() }
    }
}

/// The files of a volume, as far as they matter to a seed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Survey {
    pub record: Record,
    /// The content at the recorded and the asked paths and their folders, and a few other files of each such folder.
    pub found: BTreeMap<String, Fingerprint>,
    /// The versions that the files in each database's folder name, such as `PG_MAJOR=17`.
    pub versions: BTreeMap<String, Vec<String>>,
}

/// A path at which a seed differs from the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Difference<'a> {
    pub path: &'a str,
    pub old: Option<Seeded>,
    pub new: Option<Seeded>,
    pub state: State,
}

/// The state of the volume at a [`Difference`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// No content has to change.
    Settled,
    /// It is as it was seeded.
    Untouched,
    /// A task has made, changed or removed it.
    Written,
}

impl Survey {
    /// The files that tasks have made or changed, without those that nobody would miss.
    pub fn written(&self) -> impl Iterator<Item = &str> {
        let shipped_later =
            self.record.iter().filter(|(path, old)| old.is_of_task && self.found.get(*path) == Some(&old.content));
        self.unrecorded().chain(shipped_later.map(|(path, _)| path.as_str())).filter(|path| !names::is_disposable(path))
    }

    fn unrecorded(&self) -> impl Iterator<Item = &str> {
        let recorded = |path: &str| self.record.get(path).map(|seeded| seeded.content);
        let files = self.found.iter().filter(|(_, found)| !found.is_folder());
        files.filter(move |(path, found)| recorded(path) != Some(**found)).map(|(path, _)| path.as_str())
    }
}

impl Seed {
    /// Adds the files that are mounted from `part` of the volume.
    pub fn add(&mut self, part: &str, tree: &FileTree) {
        self.parts.insert(part.to_owned());
        for (relative, entry) in tree.entries() {
            let path = join(part, relative);
            if path.is_empty() || path == RECORD_FILE {
                continue;
            }
            let (kind, mode, content) = entry.parts();
            if matches!(entry, Entry::File { .. }) && names::is_binary(content) {
                self.binaries.insert(path.clone());
            }
            self.entries.insert(path, Seeded { content: Fingerprint::of(kind, content), mode, is_of_task: false });
        }
    }

    pub fn query(&self) -> SurveyQuery {
        SurveyQuery::of_paths(self.entries.keys().cloned())
    }

    /// The paths at which the seed differs from the record, each after its folder.
    pub fn changed_paths<'a>(&'a self, record: &'a Record) -> BTreeSet<&'a str> {
        let recorded = record.keys().filter(|path| is_in_any(path, &self.parts));
        let paths = recorded.chain(self.entries.keys());
        let at = |entries: &Record, path: &str| entries.get(path).map(|entry| (entry.content, entry.mode));
        paths.filter(|path| at(&self.entries, path) != at(record, path)).map(String::as_str).collect()
    }

    pub fn differences<'a>(&'a self, survey: &'a Survey) -> Vec<Difference<'a>> {
        let written = BTreeSet::from_iter(survey.unrecorded());
        let above_written = BTreeSet::from_iter(written.iter().flat_map(|path| ancestors(path)));
        let difference = |path: &'a str| {
            let (old, new) = (survey.record.get(path).copied(), self.entries.get(path).copied());
            let [old_content, new_content] = [old, new].map(|entry| entry.map(|entry| entry.content));
            let found = survey.found.get(path).copied();
            let is_blocked = above_written.contains(path) || ancestors(path).any(|step| written.contains(step));
            let removes_file_of_task = new.is_none() && old.is_some_and(|old| old.is_of_task);
            let state = if found == new_content || old_content == new_content {
                State::Settled
            } else if found == old_content && !is_blocked && !removes_file_of_task {
                State::Untouched
            } else {
                State::Written
            };
            Difference { path, old, new, state }
        };
        self.changed_paths(&survey.record).into_iter().map(difference).collect()
    }

    /// The databases among the files of this seed and the last. Revisions of 0.2.0 ship them like any other file.
    pub fn databases(&self, record: &Record) -> BTreeSet<String> {
        let mut databases = BTreeSet::new();
        for path in record.keys().chain(self.entries.keys()) {
            let (folder, name) = split(path);
            let is_text = self.entries.contains_key(path) && !self.binaries.contains(path);
            if names::marks_database_folder(name) {
                databases.insert(folder.to_owned());
            } else if names::is_database_journal(name) || (names::may_be_database(name) && !is_text) {
                databases.insert(path.clone());
            }
        }
        databases
    }

    /// The differences that a node carries out. They replace nothing that a task wrote, unless `rules` has the consent.
    ///
    /// A deploy has checked them already. But tasks have written since, and a rollback must not be refused.
    pub fn steps<'a>(&'a self, survey: &'a Survey, rules: &FileRules) -> Vec<Difference<'a>> {
        let is_of_seed = |path: &str| self.entries.get(path).map(|new| &new.content) == survey.found.get(path);
        let recorded_files = survey.record.iter().filter(|(_, old)| !old.content.is_folder());
        let files = recorded_files.map(|(path, _)| path.as_str());
        // Files that equal the seed's are from an interrupted seeding.
        let files = files.chain(survey.written().filter(|path| !is_of_seed(path)));
        let filled = BTreeSet::from_iter(files.flat_map(ancestors));
        let mut kept = self.databases(&survey.record);
        kept.extend(rules.kept.iter().cloned());
        kept.retain(|path| filled.contains(path.as_str()));

        let has_consent = |step: &Difference<'_>| rules.replaced.get(step.path) == Some(&step.consent_key());
        let mut differences = self.differences(survey);
        differences.retain(|step| has_consent(step) || !is_in_any(step.path, &kept));
        if !filled.is_empty() {
            differences.retain(|step| rules.replaced.get(step.path) != Some(&FileRules::WITHDRAWN));
        }
        let (conflicts, mut steps): (Vec<_>, Vec<_>) =
            differences.into_iter().partition(|step| step.state == State::Written && !has_consent(step));
        // Some files of one state beside some of another would damage a store that has several.
        let is_in_store = |step: &Difference<'_>| self.binaries.contains(step.path) && !names::is_disposable(step.path);
        if conflicts.iter().any(is_in_store) {
            steps.retain(|step| has_consent(step) || names::is_source(step.path));
        }
        steps
    }

    /// Whether the seed has a file at or below this path that is more than a placeholder.
    pub fn has_file_in(&self, folder: &str) -> bool {
        let from_folder = self.entries.range(folder.to_owned()..).take_while(|(path, _)| path.starts_with(folder));
        let mut files = from_folder.filter(|(path, entry)| is_in(path, folder) && !entry.content.is_folder());
        files.any(|(path, _)| !names::is_placeholder(path))
    }
}

impl Difference<'_> {
    /// The value in [`FileRules::replaced`] that consents to this difference.
    pub fn consent_key(&self) -> u64 {
        self.old.map_or(0, |old| old.content.0)
    }

    /// The record's entry after this step. The files that a volume had before its first seeding count as shipped.
    pub fn recorded(&self, is_first_seeding: bool) -> Option<Seeded> {
        let new = self.new?;
        let was_there = self.old.map_or(!is_first_seeding && !new.content.is_folder(), |old| old.is_of_task);
        Some(Seeded { is_of_task: self.state == State::Settled && was_there, ..new })
    }

    /// Whether only a folder comes or goes.
    pub fn is_of_folder(&self) -> bool {
        self.old.iter().chain(&self.new).all(|entry| entry.content.is_folder())
    }
}
