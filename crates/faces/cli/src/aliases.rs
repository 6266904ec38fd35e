//! Rewrites commands that users type out of Docker habit, before the command line is parsed. For example,
//! `skep service scale` becomes `skep scale`.

use std::ffi::OsString;

/// Groups whose commands take the flags of a project, so these flags must follow the second word.
const PROJECT_GROUPS: [&str; 3] = ["stack", "env", "preview"];

/// `arguments` begins with the program's name.
pub(crate) fn rewrite(arguments: &mut Vec<OsString>) {
    if arguments.get(1).is_some_and(|word| word == "compose") {
        arguments.remove(1);
    }
    put_command_first(arguments);
    let word = |position: usize| arguments.get(position).and_then(|word| word.to_str()).unwrap_or_default();
    let is_name = |word: &str| !word.is_empty() && !word.starts_with('-');
    let (replaced, meant) = match (word(1), word(2)) {
        (verb @ ("ls" | "plan" | "history"), _) => (1, vec!["stack", verb]),
        ("stats", "") => (1, vec!["top"]),
        ("df", _) => (1, vec!["node", "df"]),
        ("service", "scale") => (2, vec!["scale"]),
        ("stack", verb @ ("stop" | "start" | "restart" | "pull" | "down")) if is_name(word(3)) => {
            (2, vec![verb, "--stack"])
        }
        ("stack", verb @ ("stop" | "start" | "restart" | "pull" | "down")) => (2, vec![verb]),
        _ => return,
    };
    let meant = Vec::from_iter(meant.into_iter().map(OsString::from));
    arguments.splice(1..=replaced, meant);
}

/// The flags that choose the daemon or the project may come before the command, as with `docker compose`.
fn put_command_first(arguments: &mut [OsString]) {
    const FLAGS: &str = "-H --host -c --context -p --stack --project-name -f --file --env-file --project-directory \
                         --profile --preview";
    let mut position = 1;
    while let Some(word) = arguments.get(position).and_then(|word| word.to_str()).map(str::to_owned) {
        let flag = word.split('=').next().unwrap_or_default();
        if !FLAGS.split_whitespace().any(|known| known == flag) {
            let has_second_word =
                arguments.get(position + 1).is_some_and(|next| !next.as_encoded_bytes().starts_with(b"-"));
            let words = if PROJECT_GROUPS.contains(&word.as_str()) && has_second_word { 2 } else { 1 };
            return arguments[1..position + words].rotate_right(words);
        }
        // After `logs` it would mean --follow.
        if flag == "-f" {
            arguments[position] = word.replacen("-f", "--file", 1).into();
        }
        position += if word.contains('=') { 1 } else { 2 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn habits_of_docker_and_compose_become_commands_of_skep() {
        for (typed, meant) in [
            ("compose -f prod.yaml up -d", "up --file prod.yaml -d"),
            ("compose logs -f web", "logs -f web"),
            ("ls", "stack ls"),
            ("stats", "top"),
            ("df node2", "node df node2"),
            ("-p shop plan", "stack plan -p shop"),
            ("stack stop shop web", "stop --stack shop web"),
            ("stack restart -p shop", "restart -p shop"),
            ("service scale web=2", "scale web=2"),
            ("exec web ls", "exec web ls"),
        ] {
            let mut arguments = Vec::from_iter(format!("skep {typed}").split(' ').map(OsString::from));
            rewrite(&mut arguments);
            assert_eq!(arguments[1..].join(" ".as_ref()), meant);
        }
    }
}
