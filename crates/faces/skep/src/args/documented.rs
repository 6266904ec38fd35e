//! Tests that every `skep` command mentioned in the manual or in the program's messages really exists.

use std::path::{Path, PathBuf};

use clap::{Command, CommandFactory};

use super::Cli;

/// `main` starts these before the command line is parsed.
const INTERNAL: [&str; 5] = ["init", "supervisor", "companion", "backup-job", "freeze-guard"];

fn files(path: &Path, ending: &str, found: &mut Vec<PathBuf>) {
    if path.is_dir() && !path.ends_with("node_modules") {
        path.read_dir().expect("a folder").flatten().for_each(|entry| files(&entry.path(), ending, found));
    } else if path.extension().is_some_and(|own| own == ending) {
        found.push(path.to_owned());
    }
}

/// Returns the words after `skep` of each command in backticks, or at the start of an indented line.
fn commands_in(line: &str) -> impl Iterator<Item = &str> {
    let quoted = line.split("`skep ").skip(1).filter_map(|rest| rest.split('`').next());
    // A deeper indent is that of a sentence in a Rust string.
    let indented = line.strip_prefix("  skep ").or(line.strip_prefix("    skep "));
    quoted.chain(indented.and_then(|rest| rest.split("  ").next()))
}

/// Returns the first word that is no subcommand or flag at its place.
fn unknown_word<'a>(program: &Command, words: &'a str, allows_hidden: bool) -> Option<&'a str> {
    let is_plain = |word: &str| word.chars().all(|letter| letter.is_ascii_lowercase() || letter == '-');
    let (mut command, mut may_be_subcommand) = (program, true);
    let first_command = words.split(';').next().unwrap_or_default();
    for word in first_command.split_whitespace().take_while(|word| !["|", "&&", "--", "#", "help"].contains(word)) {
        if let Some(flag) = word.strip_prefix("--").and_then(|flag| flag.split('=').next()).filter(|it| is_plain(it)) {
            let has_name = |it: &clap::Arg| {
                it.get_long() == Some(flag) || it.get_all_aliases().is_some_and(|aliases| aliases.contains(&flag))
            };
            if !command.has_subcommands() && !command.get_arguments().any(has_name) {
                return Some(word);
            }
            may_be_subcommand = false;
        } else if command.has_subcommands() && may_be_subcommand && is_plain(word) && !word.starts_with('-') {
            match command.find_subcommand(word).filter(|found| allows_hidden || !found.is_hide_set()) {
                Some(found) => command = found,
                None => return Some(word).filter(|word| !INTERNAL.contains(word)),
            }
        } else if command.has_subcommands() || command.get_arguments().any(clap::Arg::is_trailing_var_arg_set) {
            // A placeholder, or the words of another program.
            return None;
        }
    }
    None
}

fn faults_in(places: &[&str], ending: &str, allows_hidden: bool) -> Vec<String> {
    let (mut program, mut found, mut faults) = (Cli::command(), Vec::new(), Vec::new());
    program.build();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    places.iter().for_each(|place| files(&root.join(place), ending, &mut found));
    assert!(found.len() > 20, "{places:?} have moved");
    for file in found {
        for words in std::fs::read_to_string(&file).expect("text").lines().flat_map(commands_in) {
            // The docker CLI gets the other commands of its groups.
            let arguments = Vec::from_iter(["skep"].into_iter().chain(words.split_whitespace()).map(Into::into));
            let group = words.split(' ').next().and_then(|name| program.find_subcommand(name));
            let is_own =
                group.zip(words.split(' ').nth(1)).is_some_and(|(it, verb)| it.find_subcommand(verb).is_some());
            if (is_own || !skep_cli::is_for_docker(&arguments))
                && let Some(word) = unknown_word(&program, words, allows_hidden)
            {
                faults.push(format!("{}: {word} in: skep {words}", file.strip_prefix(&root).expect("below").display()));
            }
        }
    }
    faults
}

#[test]
fn the_manual_names_only_commands_that_the_help_shows() {
    let mut faults = faults_in(&["README.md", "SECURITY.md", "docs/guide", "docs/reference"], "md", false);
    // This page lists the hidden spellings.
    faults.retain(|fault| !fault.starts_with("docs/reference/upgrading.md"));
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn messages_and_examples_name_only_commands_that_exist() {
    let places = ["crates/pure", "crates/host", "crates/swarm", "crates/faces"];
    let faults = [faults_in(&places, "rs", true), faults_in(&["crates/faces/dashboard/web"], "js", false)];
    assert!(faults.concat().is_empty(), "{faults:#?}");
}
