//! Handles docker commands that a user types after `skep`, but that skep lacks. The command is passed on to the docker
//! CLI, or the user gets a hint to run it with `docker`.

use std::ffi::OsString;

/// Commands of the docker CLI that skep lacks.
const COMMANDS: &str = "attach build builder buildx commit container create diff events export image images \
                        import info inspect kill load pause plugin port push rename rm rmi save search stats system \
                        tag unpause update wait";

/// Groups that both programs have, with docker's commands in each.
const GROUPS: [(&str, &str); 8] = [
    ("config", "create inspect ls list rm remove"),
    ("network", "connect create disconnect inspect ls list prune rm remove"),
    ("node", "demote inspect ls list promote ps rm remove update"),
    ("secret", "create inspect ls list rm remove"),
    ("service", "create inspect logs ls list ps rm remove rollback scale update"),
    ("stack", "config deploy ls list ps rm remove services"),
    ("swarm", "ca init join join-token leave unlock unlock-key update"),
    ("volume", "create inspect ls list prune rm remove update"),
];

fn is_among(word: &str, known: &str) -> bool {
    known.split_whitespace().any(|known| known == word)
}

/// Returns the first two words if they are a command in one of docker's groups.
fn in_group(arguments: &[OsString]) -> Option<(&str, &str)> {
    let (group, verb) = (arguments.get(1)?.to_str()?, arguments.get(2)?.to_str()?);
    GROUPS.iter().any(|(name, verbs)| *name == group && is_among(verb, verbs)).then_some((group, verb))
}

/// Whether the docker CLI gets this command line if skep lacks the command. Those of `docker swarm` are never passed
/// on, because they may be meant for this machine.
pub fn is_for_docker(arguments: &[OsString]) -> bool {
    in_group(arguments).is_some_and(|(group, _)| group != "swarm")
}

/// Returns a command line that has the docker CLI do the job on skep's swarm, if that program is installed.
pub(crate) fn passed_on(arguments: &[OsString]) -> Option<Vec<OsString>> {
    let has_docker = std::env::split_paths(&std::env::var_os("PATH")?).any(|folder| folder.join("docker").is_file());
    if !is_for_docker(arguments) || !has_docker || cfg!(not(unix)) {
        return None;
    }
    let start = ["skep", "with-token", "--announce", "docker"].map(OsString::from);
    Some([&start, &arguments[1..]].concat())
}

/// Returns the hint for a command line whose subcommand skep does not know, if docker has it. A single word, such as
/// `build`, could also be Compose's, so it is not passed on.
pub(crate) fn hint(arguments: &[OsString]) -> Option<String> {
    let first = arguments.get(1)?.to_str()?;
    if let Some(verb) = arguments.get(2).filter(|verb| first == "stack" && (*verb == "run" || *verb == "exec")) {
        return Some(format!("run `skep {0}` in the project's folder, or `skep {0} -p STACK`", verb.display()));
    }
    if first == "stats" {
        return Some("`skep top` shows what the services use, and `skep top | cat` prints that once".to_owned());
    }
    if first == "prune" {
        return Some("`skep node df` shows what takes disk space, and how it is freed".to_owned());
    }
    let command = match in_group(arguments) {
        Some((group, verb)) => format!("{group} {verb}"),
        None => is_among(first, COMMANDS).then(|| first.to_owned())?,
    };
    Some(format!("`{command}` is a command of the docker CLI, which works with skep's daemon: run `docker {command}`"))
}

/// Makes the docker commands in a text reach the swarm that this process talks to. On a laptop they would go to its own
/// engine.
pub(crate) fn for_swarm(text: &str) -> String {
    let swarm = crate::context::USED_SWARM.get();
    swarm.map_or_else(|| text.to_owned(), |name| text.replace("`docker ", &format!("`docker --context {name} ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_commands_are_pointed_to_and_misspellings_are_not() {
        let hint = |line: &str| hint(&Vec::from_iter(line.split(' ').map(OsString::from)));
        assert!(hint("skep images -a").unwrap().ends_with("run `docker images`"));
        assert!(hint("skep service rm").unwrap().ends_with("run `docker service rm`"));
        assert_eq!((hint("skep deplyo"), hint("skep service explian"), hint("skep service")), (None, None, None));
    }
}
