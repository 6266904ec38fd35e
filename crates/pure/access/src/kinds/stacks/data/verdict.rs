//! The rules for copying a project's files into a volume that tasks also write to.
//!
//! A file on the client may differ because the user has edited it. Such an edit must reach the volume. A file may also
//! differ only because the application has run on the client, or because the deploy comes from another git clone. The
//! rules tell these cases apart. docs/reference/compose.md has the rules as a table.

use std::collections::BTreeSet;

use skep_model::containers::shipped::{ancestors, is_in_any, split};
use skep_model::data::seed::{Difference, State, Survey, names};
use skep_model::deploys::stack::tree::TreeRequest;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict<'a> {
    Arrives,
    /// The node leaves it alone, and nobody would expect otherwise.
    HasNoEffect,
    /// This clone lacks the given path, which git ignores. It stays in the volume.
    Stays(&'a str),
    /// A task has written the same file.
    Conflict,
    /// It may be data.
    Unclear,
}

pub(super) struct Judge<'a> {
    requested: &'a TreeRequest,
    data: BTreeSet<String>,
    /// The paths at or below which tasks have written.
    written: BTreeSet<&'a str>,
    /// The folders in which the project has programs or settings.
    source_folders: BTreeSet<&'a str>,
}

impl<'a> Judge<'a> {
    pub(super) fn new(requested: &'a TreeRequest, survey: &'a Survey) -> Self {
        let sources = requested.seed.entries.keys().filter(|path| names::is_source(path));
        let mut data = requested.seed.databases(&survey.record);
        data.retain(|path| !requested.declared_files.contains(path));
        Self {
            requested,
            data: &data | &requested.tree.data,
            written: survey.written().flat_map(ancestors).collect(),
            source_folders: sources.map(|path| split(path).0).collect(),
        }
    }

    pub(super) fn verdict(&self, difference: &Difference<'a>) -> Verdict<'a> {
        let path = difference.path;
        let is_removal = difference.new.is_none();
        match difference.state {
            _ if is_in_any(path, &self.data) => Verdict::HasNoEffect,
            State::Settled => Verdict::HasNoEffect,
            State::Written if is_removal || names::is_disposable(path) => Verdict::HasNoEffect,
            State::Written => Verdict::Conflict,
            State::Untouched if is_removal => self.of_removal(difference),
            State::Untouched => self.of_new_content(difference),
        }
    }

    fn is_never_data(&self, difference: &Difference<'_>) -> bool {
        let path = difference.path;
        difference.is_of_folder() || names::is_disposable(path) || is_in_any(path, &self.requested.declared_files)
    }

    fn have_tasks_written(&self) -> bool {
        !self.written.is_empty()
    }

    fn of_new_content(&self, difference: &Difference<'_>) -> Verdict<'a> {
        let (tree, path) = (&self.requested.tree, difference.path);
        if self.is_never_data(difference) || tree.is_tracked(path) {
            return Verdict::Arrives;
        }
        let is_edit_of_text = difference.old.is_some() && !self.requested.seed.binaries.contains(path);
        let is_among_data = ancestors(path).any(|step| tree.ignored.contains(step) && self.written.contains(step));
        let is_by_hand = if is_among_data {
            is_edit_of_text && names::is_source(path)
        } else {
            is_edit_of_text || names::is_source(path)
        };
        if is_by_hand || !self.have_tasks_written() { Verdict::Arrives } else { Verdict::Unclear }
    }

    fn of_removal(&self, difference: &Difference<'a>) -> Verdict<'a> {
        let TreeRequest { tree, earlier, seed, .. } = self.requested;
        let path = difference.path;
        let folder = split(path).0;
        let is_absent = |step: &&str| tree.ignored.contains(*step) && !seed.has_file_in(step);
        if let Some(ignored) = ancestors(path).filter(is_absent).last() {
            return Verdict::Stays(ignored);
        }
        if self.is_never_data(difference) {
            return Verdict::Arrives;
        }
        let was_tracked = earlier.as_ref().is_some_and(|earlier| earlier.is_tracked(path));
        let is_same_clone = earlier.as_ref().is_some_and(|earlier| earlier.path == tree.path);
        let is_meant = if names::is_source(path) {
            was_tracked || (is_same_clone && seed.has_file_in("")) || self.source_folders.contains(folder)
        } else if was_tracked {
            !self.written.contains(folder) || self.source_folders.contains(folder)
        } else {
            is_same_clone && !self.have_tasks_written() && seed.has_file_in(folder)
        };
        if is_meant { Verdict::Arrives } else { Verdict::Unclear }
    }
}

#[cfg(test)]
mod tests {
    use skep_model::containers::shipped::{Entry, FileTree};
    use skep_model::data::seed::{Fingerprint, Seed};
    use skep_model::deploys::stack::tree::Tree;

    use super::Verdict::*;
    use super::*;

    /// Files of the form `NAME=TEXT`, with spaces between them.
    fn seed(files: &str) -> Seed {
        let mut tree = FileTree::folder(0o755);
        for (name, text) in files.split(' ').filter_map(|file| file.split_once('=')) {
            if let Some((folder, _)) = name.rsplit_once('/') {
                tree.add(folder, Entry::Folder { mode: 0o755 }).unwrap();
            }
            tree.add(name, Entry::File { mode: 0o644, data: text.into() }).unwrap();
        }
        let mut seed = Seed::default();
        seed.add("", &tree);
        seed
    }

    /// Checks the verdict on the only difference between `shipped` and `local`, after tasks have `written` files.
    #[track_caller]
    fn check(setting: fn(&mut TreeRequest), shipped: &str, written: &str, local: &str, expected: Verdict<'_>) {
        let record = seed(shipped).entries;
        let untouched = record.iter().map(|(path, seeded)| (path.clone(), seeded.content));
        let written = written.split_whitespace().map(|path| (path.to_owned(), Fingerprint::FOREIGN));
        let survey = Survey { found: untouched.chain(written).collect(), record, ..Survey::default() };
        let mut requested = TreeRequest { seed: seed(local), earlier: Some(Tree::default()), ..TreeRequest::default() };
        setting(&mut requested);
        let judge = Judge::new(&requested, &survey);
        let differences = requested.seed.differences(&survey);
        assert_eq!(Vec::from_iter(differences.iter().map(|difference| judge.verdict(difference))), [expected]);
    }

    fn same_clone(_: &mut TreeRequest) {}

    fn other_clone(requested: &mut TreeRequest) {
        requested.tree.path = "/other".into();
    }

    fn tracked(requested: &mut TreeRequest) {
        requested.tree.untracked = Some(BTreeSet::new());
        requested.earlier = Some(requested.tree.clone());
        other_clone(requested);
    }

    fn ignored(requested: &mut TreeRequest) {
        requested.tree.ignored.insert(String::new());
    }

    fn declared(requested: &mut TreeRequest) {
        requested.declared_files.insert(String::new());
    }

    #[test]
    fn edits_arrive_beside_what_tasks_wrote() {
        check(other_clone, "motd=1", "rows", "motd=2", Arrives);
        check(other_clone, "", "rows", "app.py=1", Arrives);
        check(other_clone, "a.py=1 b.py=1", "rows", "a.py=1", Arrives);
        check(same_clone, "", "app.pyc", "logo.png=1", Arrives);
        check(tracked, "", "rows", "logo.png=1", Arrives);
        check(tracked, "logo.png=1", "", "", Arrives);
        check(declared, "logo.png=1", "rows", "", Arrives);
        check(ignored, "app.conf=1", "rows", "app.conf=2", Arrives);
    }

    #[test]
    fn a_file_that_a_task_wrote_is_a_conflict_whatever_is_declared() {
        for setting in [same_clone, tracked, ignored, declared] {
            check(setting, "app.conf=1", "app.conf", "app.conf=2", Conflict);
            check(setting, "", "rows", "rows=local", Conflict);
            check(setting, "rows=1", "rows", "", HasNoEffect);
        }
    }

    #[test]
    fn the_files_of_a_local_run_are_not_mixed_with_the_swarms() {
        check(same_clone, "", "1.jpg", "2.jpg=local", Unclear);
        check(same_clone, "index=\0one", "rows", "index=\0two", Unclear);
        check(ignored, "", "1.jpg", "plugin.php=1", Unclear);
        check(tracked, "shop.db=\0one", "", "shop.db=\0two", HasNoEffect);
    }

    #[test]
    fn a_fresh_clone_removes_no_file_that_it_never_had() {
        check(same_clone, "1.jpg=1", "", "", Unclear);
        check(other_clone, "1.jpg=1 2.jpg=2", "", "1.jpg=1", Unclear);
        check(other_clone, "plugin.php=1", "", "", Unclear);
        check(ignored, "plugin.php=1", "", "", Stays(""));
        let ignored_and_declared =
            |requested: &mut TreeRequest| [ignored, declared].iter().for_each(|setting| setting(requested));
        check(ignored_and_declared, "1.jpg=1", "", "", Stays(""));
    }

    #[test]
    fn a_commit_stops_no_deploy_of_a_project_that_mounts_its_own_folder() {
        check(same_clone, ".git/index=\0one", "rows", ".git/index=\0two", Arrives);
    }
}
