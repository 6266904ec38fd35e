//! The first page of the help, with the commands in groups. clap itself has one list.

use clap::Command;

/// A command that is in no group comes last.
const GROUPS: [(&str, &str); 5] = [
    ("In a project's folder", "deploy ps logs run exec env cp restart stop start pull down preview new"),
    ("Getting a swarm", "setup takeover login context lab"),
    ("Watching", "status top dashboard timeline alert doctor"),
    ("Objects and data", "stack service node secret config volume backup schedule"),
    ("Access and settings", "account token registry settings proxy"),
];

pub(crate) fn grouped(program: Command) -> Command {
    let mut rest = Vec::from_iter(program.get_subcommands().filter(|command| !command.is_hide_set()));
    let mut lists = String::new();
    for (title, names) in GROUPS {
        let take = |name| rest.extract_if(.., |command| command.get_name() == name).next();
        lists += &list(&program, title, &Vec::from_iter(names.split(' ').filter_map(take)));
    }
    lists += &list(&program, "More commands", &rest);
    let header = program.get_styles().get_header();
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{lists}{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    program.help_template(template)
}

fn list(program: &Command, title: &str, commands: &[&Command]) -> String {
    let entries = commands.iter().enumerate().map(|(position, command)| (*command).clone().display_order(position));
    let mut group = Command::new("").disable_help_subcommand(true).subcommands(entries).help_template("{subcommands}");
    let header = program.get_styles().get_header();
    format!("{header}{title}:{header:#}\n{}\n", group.render_help().ansi())
}
