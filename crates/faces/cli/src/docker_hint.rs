//! Points to the docker CLI when skep is given one of its commands.

use std::ffi::OsString;

/// Commands of the docker CLI that skep lacks.
const COMMANDS: &str = "attach build builder buildx commit container create diff events export history image images \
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

/// Returns the hint for a command line whose subcommand skep does not know, if docker has it.
pub(crate) fn hint(arguments: &[OsString]) -> Option<String> {
    let word = |position: usize| arguments.get(position).and_then(|word| word.to_str());
    let is_among = |word: &str, known: &str| known.split_whitespace().any(|known| known == word);
    let first = word(1)?;
    if first == "logout" {
        return Some("`skep context rm NAME` signs out of a swarm, and `docker logout` of a registry".to_owned());
    }
    match (first, word(2)) {
        ("compose", _) => {
            return Some("skep has Compose's verbs itself, such as `skep up`, `skep ps` and `skep run`".to_owned());
        }
        ("stack", Some(verb @ ("stop" | "start" | "restart" | "run" | "exec" | "pull" | "down"))) => {
            return Some(format!("run `skep {verb}` in the project's folder, or `skep {verb} -p STACK`"));
        }
        ("scale", _) => return Some("set `deploy.replicas` and deploy, or run `docker service scale`".to_owned()),
        ("version", _) => return Some("run `skep --version`, or for the daemon `docker version`".to_owned()),
        ("ls" | "rollback" | "plan", _) => return Some(format!("run `skep stack {first}`")),
        _ => {}
    }
    let command = match GROUPS.iter().find(|(group, _)| *group == first) {
        Some((_, known)) => format!("{first} {}", word(2).filter(|second| is_among(second, known))?),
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
