//! The passwords among a project's variables: carries the present ones into the files of an old revision, and finds
//! those that an unset variable leaves empty.

use std::collections::{BTreeMap, BTreeSet};

use skep_compose::{assignments, read_text};
use skep_model::deploys::stack::Source;
use skep_model::worker::mask::has_secret_name;

use crate::bundle::{Bundle, BundleFile};
use crate::input::Input;
use crate::source::{env_files, local_variables, sent_variables};

/// Returns the text of the last line that sets each name.
fn lines_by_name(text: &str) -> BTreeMap<&str, &str> {
    assignments(text).into_iter().map(|(name, place)| (name, &text[place])).collect()
}

impl Bundle {
    /// Prepares a rollback to the files of `old`: the variables `names` get the values that they have in `present`, and
    /// are removed if they have none.
    ///
    /// Whole lines are copied, so a value that is made from another variable stays so.
    pub fn take_variables(&mut self, old: &Source, present: &Source, names: &BTreeSet<String>) {
        let decoded = |source| {
            let texts = env_files(source).into_iter().filter_map(|(key, bytes)| Some((key, read_text(&bytes)?)));
            BTreeMap::from_iter(texts)
        };
        let present_files = decoded(present);
        let present_lines = BTreeMap::from_iter(present_files.iter().map(|(key, text)| (key, lines_by_name(text))));
        let (mut unwritten, present_variables) = (names.clone(), local_variables(present));
        for (key, mut text) in decoded(old) {
            let taken = assignments(&text).into_iter().filter(|(name, _)| names.contains(*name));
            let replacements = Vec::from_iter(taken.filter_map(|(name, place)| {
                let mut files = present_lines.get(&key).into_iter().chain(present_lines.values());
                let removal = (!present_variables.contains_key(name)).then_some("");
                Some((name.to_owned(), place, files.find_map(|lines| lines.get(name)).copied().or(removal)?))
            }));
            for (name, place, line) in replacements.iter().rev() {
                text.replace_range(place.clone(), line);
                unwritten.remove(name);
            }
            if !replacements.is_empty() {
                self.files.insert(key, BundleFile::of_bytes(text.as_bytes()));
            }
        }
        // The remaining variables came from a shell or with a commit, in the old deploy or in the present one.
        let (of_shell, with_commit) = sent_variables(old);
        let secrets = Vec::from_iter(present.variables.values().filter(|variable| variable.is_secret));
        let removed =
            names.iter().filter(|name| with_commit.contains_key(*name) && !present_variables.contains_key(*name));
        self.env_file_variables.extend(removed.map(|name| (name.clone(), String::new())));
        for (name, local) in present_variables.into_iter().filter(|(name, _)| names.contains(name)) {
            if secrets.iter().any(|secret| local.value.contains(&secret.value)) {
                continue;
            }
            if with_commit.contains_key(&name) || (unwritten.contains(&name) && local.is_from_file) {
                self.env_file_variables.insert(name.clone(), local.value.clone());
            }
            if of_shell.contains_key(&name) || unwritten.contains(&name) {
                self.variables.insert(name, local.value);
            }
        }
    }
}

/// Returns [`skep_model::deploys::stack::request::StackRequest::empty_passwords`].
pub(crate) fn left_empty(input: &Input<'_>) -> BTreeSet<String> {
    let project = input.project;
    let variables = project.services().flat_map(|(_, service)| service.map("environment"));
    let passwords = variables.filter(|(name, value)| has_secret_name(name) && value.as_str() == Some(""));
    let places = BTreeSet::from_iter(passwords.map(|(_, value)| (&value.at.file, value.at.line, value.at.column)));
    let earlier_files = || input.bundle.earlier_source.iter().flat_map(|source| source.files.values());
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let was_named = |name: &str| {
        let references = earlier_files().flat_map(|text| text.split('$').skip(1));
        let mut names = references.filter_map(|rest| rest.trim_start_matches('{').split(|it| !is_in_name(it)).next());
        names.any(|earlier| earlier == name)
    };
    let unset = project.unset_variables.iter();
    let empty = unset.filter(|(name, at)| has_secret_name(name) || places.contains(&(&at.file, at.line, at.column)));
    let mut names = BTreeSet::from_iter(empty.map(|(name, _)| name.clone()));
    names.retain(|name| !was_named(name));
    names
}
