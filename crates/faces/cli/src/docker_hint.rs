//! Points to the docker CLI when skep is given one of its commands.

use std::ffi::OsString;

/// Commands of the docker CLI that skep lacks.
const COMMANDS: &str = "attach build builder buildx commit compose container cp create diff events exec export \
                        history image images import info inspect kill load logs pause plugin port ps \
                        pull push rename restart rm rmi run save search start stats stop system tag unpause update \
                        version wait";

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
    let command = match GROUPS.iter().find(|(group, _)| *group == first) {
        Some((_, known)) => format!("{first} {}", word(2).filter(|second| is_among(second, known))?),
        None => is_among(first, COMMANDS).then(|| first.to_owned())?,
    };
    let own = if first == "logs" { ", or `skep stack logs`" } else { "" };
    Some(format!(
        "`{command}` is a command of the docker CLI, which works with skep's daemon: run `docker {command}`{own}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_commands_are_pointed_to_and_misspellings_are_not() {
        let hint = |line: &str| hint(&Vec::from_iter(line.split(' ').map(OsString::from)));
        assert!(hint("skep ps -a").unwrap().ends_with("run `docker ps`"));
        assert!(hint("skep service ls").unwrap().ends_with("run `docker service ls`"));
        assert_eq!((hint("skep deplyo"), hint("skep service explian"), hint("skep service")), (None, None, None));
    }
}
