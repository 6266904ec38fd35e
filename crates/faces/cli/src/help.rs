//! Builds the short list of commands for `skep --help`, and the full list for `skep help --all`. Both lists group the
//! commands under headings, which clap cannot do.

use std::ffi::OsString;

use clap::Command;

type Groups = [(&'static str, &'static str)];

/// The commands that an owner needs in an ordinary year. Each has an example.
const DAILY: &Groups = &[
    ("Get a swarm", "setup login"),
    ("Run the project in this folder", "deploy rollback ps logs exec run env restart stop start port-forward"),
    ("See what is wrong", "status explain timeline"),
    ("Look after the servers", "backup node account upgrade version"),
];

/// A command that is in no group comes last.
const ALL: &Groups = &[
    ("Get a swarm", "setup login context takeover lab"),
    (
        "Run the project in this folder",
        "deploy rollback ps logs exec run env restart stop start port-forward scale cp pull down preview new",
    ),
    ("See what is wrong", "status explain timeline alert doctor top dashboard"),
    ("Look after the servers", "backup node upgrade version swarm"),
    ("Objects and data", "stack service volume secret config schedule"),
    ("Access and settings", "account token registry settings proxy"),
];

const WAY_ON: &str = "\
Start with `skep setup USER@HOST…`, then run `skep deploy` in a folder with a Compose file.
`skep COMMAND --help` has examples. `skep help --all` lists the other commands, such as those for
volumes, secrets, schedules, alerts, tokens and settings.";

/// Returns the program with the list of commands that these arguments ask for, and turns them into a request for it.
pub(crate) fn with_list(program: Command, arguments: &mut Vec<OsString>) -> Command {
    let is_help = |word: &OsString| word == "help" || word == "--help" || word == "-h";
    let is_all = |word: &OsString| word == "--all" || word == "-a";
    match arguments.get(1..).unwrap_or_default() {
        [] => grouped(program, DAILY, None).after_help(WAY_ON),
        [word] if is_help(word) => grouped(program, DAILY, None).after_help(WAY_ON),
        [word, flag] if is_help(word) && is_all(flag) => {
            arguments.pop();
            grouped(program, ALL, Some("More commands"))
        }
        _ => program,
    }
}

/// Without a title for the rest, only the commands of the groups are listed.
fn grouped(program: Command, groups: &Groups, title_of_rest: Option<&str>) -> Command {
    let mut rest = Vec::from_iter(program.get_subcommands().filter(|command| !command.is_hide_set()));
    let mut lists = String::new();
    for (title, names) in groups {
        let take = |name| rest.extract_if(.., |command| command.get_name() == name).next();
        lists += &list(&program, title, &Vec::from_iter(names.split(' ').filter_map(take)));
    }
    if let Some(title) = title_of_rest {
        lists += &list(&program, title, &rest);
    }
    let lists = lists.trim_end();
    program.help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{lists}{{after-help}}"))
}

fn list(program: &Command, title: &str, commands: &[&Command]) -> String {
    let entries = commands.iter().enumerate().map(|(position, command)| (*command).clone().display_order(position));
    let mut group = Command::new("").disable_help_subcommand(true).subcommands(entries).help_template("{subcommands}");
    let header = program.get_styles().get_header();
    format!("{header}{title}:{header:#}\n{}\n", group.render_help().ansi())
}
