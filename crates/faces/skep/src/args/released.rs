//! Tests that the command line stays compatible: this build must accept every command and flag that the help of an
//! earlier release lists.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::CommandFactory;
use clap::error::{ContextKind, ErrorKind};

use super::Cli;

const RELEASES: [&str; 5] = ["a661f51", "f09d92d", "4dc5f3f", "1392117", "3e07f9f"];

fn released(commit: &str) -> PathBuf {
    let default = || std::env::home_dir().expect("a home folder").join(".cache/skep/released");
    std::env::var_os("SKEP_RELEASED_DIR").map_or_else(default, PathBuf::from).join(format!("skep-{commit}"))
}

/// Adds a line for this command, and for each of its flags, aliases and subcommands.
fn read_help(program: &Path, command: &str, lines: &mut BTreeSet<String>) {
    let output = std::process::Command::new(program).args(command.split_whitespace()).arg("-h").output();
    let help = String::from_utf8(output.expect("`./test --install` gets the released builds").stdout).expect("text");
    assert!(help.contains("Usage:"), "{command}: {help}");
    lines.insert(command.to_owned());
    let mut is_among_commands = false;
    for line in help.lines().skip_while(|line| !line.starts_with("Usage:")).skip(1) {
        if !line.starts_with(' ') {
            let is_group_of_first_page = command.is_empty() && line.ends_with(':') && line != "Options:";
            is_among_commands = line == "Commands:" || is_group_of_first_page;
        }
        // Text that goes on from the line before is indented further.
        let Some(entry) = line.strip_prefix("      -").map(|_| &line[6..]).or(line.strip_prefix("  ")) else {
            continue;
        };
        let spelling = entry.split("  ").next().unwrap_or_default();
        if spelling.starts_with('-') {
            let value = if spelling.contains('<') { "=1" } else { "" };
            let flags = spelling.split([',', ' ', '[', '.']).filter(|word| word.starts_with('-'));
            lines.extend(flags.map(|flag| format!("{command} {flag}{value}")));
        } else if is_among_commands && !spelling.is_empty() && spelling != "help" {
            read_help(program, &format!("{command} {spelling}"), lines);
            let aliases = entry.split_once("[alias").and_then(|(_, rest)| rest.split([':', ']']).nth(1));
            lines.extend(aliases.into_iter().flat_map(|names| names.split(',')).map(|name| format!("{command}{name}")));
        }
    }
}

/// The line is incomplete, and its value is arbitrary, so only errors about the spelling count.
fn is_understood(parser: &mut clap::Command, line: &str) -> bool {
    let Err(error) = parser.try_get_matches_from_mut(["skep"].into_iter().chain(line.split_whitespace())) else {
        return true;
    };
    let lacks_value = error.get(ContextKind::InvalidValue).is_some_and(|value| value.to_string().is_empty());
    let is_misspelt =
        matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand | ErrorKind::TooManyValues);
    !is_misspelt && !lacks_value
}

#[test]
fn every_command_and_flag_of_each_released_build_is_still_understood() {
    let mut lines = BTreeSet::new();
    for commit in RELEASES {
        read_help(&released(commit), "", &mut lines);
    }
    for expected in [" deploy --project-name=1", " stack rollback --dry-run", " volume list", " swarm restore"] {
        assert!(lines.contains(expected), "the help was not read well: {expected}");
    }
    let mut parser = Cli::command();
    for wrong in ["deploy --no-such-flag", "deploy --pull=1", "deploy --file", "stack nothing"] {
        assert!(!is_understood(&mut parser, wrong), "{wrong}");
    }
    lines.retain(|line| !is_understood(&mut parser, line));
    assert!(lines.is_empty(), "these worked in a release: {lines:#?}");
}
