//! The application of the stories about keys: one service with a key in a variable and a key in a secret, which is
//! deployed as two stacks. This module does no I/O.

use std::fmt;

/// Name of the variable that has a key.
pub(crate) const VARIABLE: &str = "API_KEY";
/// Name of the secret in the Compose file.
pub(crate) const SECRET: &str = "signing";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Storage {
    /// The stacks have no volume, so `skep down` removes their history and their secrets.
    Stateless,
    Stateful,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Production,
    Staging,
}

/// The place of a key in the project.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Variable,
    Secret,
}

/// A key's value, such as `staging-secret-3`, tells to which stack and place it belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) stage: Stage,
    pub(crate) place: Place,
    pub(crate) serial: usize,
}

impl Stage {
    pub(crate) const ALL: [Self; 2] = [Self::Production, Self::Staging];

    pub(crate) fn stack(self) -> &'static str {
        if self == Self::Production { "shop" } else { "staging" }
    }

    /// Name of its service in `docker service ls`.
    pub(crate) fn service(self) -> String {
        format!("{}_web", self.stack())
    }

    pub(crate) fn env_file(self) -> &'static str {
        if self == Self::Production { ".env" } else { "staging.env" }
    }

    /// The start of a command about this stack. Production has the folder's name, and so needs no flag.
    pub(crate) fn skep(self, verb: &str) -> String {
        if self == Self::Production { format!("skep {verb}") } else { format!("skep {verb} -p staging") }
    }
}

impl Place {
    pub(crate) const ALL: [Self; 2] = [Self::Variable, Self::Secret];
}

impl Key {
    /// Returns the keys in a text, such as the password in a URL.
    pub(crate) fn all_in(text: &str) -> impl Iterator<Item = Self> {
        text.split([':', '@']).filter_map(|word| {
            let serial = word.rsplit('-').next()?.parse().ok()?;
            let of_stage = |stage| Place::ALL.map(|place| Self { stage, place, serial });
            Stage::ALL.into_iter().flat_map(of_stage).find(|key| key.to_string() == word)
        })
    }

    /// Returns the command that writes the key to its untracked file.
    pub(crate) fn save_command(self) -> String {
        match self.place {
            Place::Variable => format!("echo {VARIABLE}={self} >{}", self.stage.env_file()),
            Place::Secret => format!("echo {self} >{}.key", self.stage.stack()),
        }
    }
}

impl fmt::Display for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Stateless { "stateless" } else { "stateful" })
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{}-{:?}-{}", self.stage, self.place, self.serial).to_lowercase())
    }
}

pub(crate) struct Project {
    pub(crate) storage: Storage,
    /// True if the service gets its variable by `env_file: .env`, and not by its name.
    pub(crate) loads_env_file: bool,
    /// True if the variable is also the password in a URL.
    pub(crate) has_url: bool,
}

/// The service shows its secret to the witness as a variable.
const SERVICE: &str = "services:
  web:
    image: keeper:plain
    pull_policy: never
    command: [sh, -c, 'SECRET=$$(cat /run/secrets/signing) exec /ledger-keeper']
    stop_signal: SIGKILL
    secrets: [signing]
";

impl Project {
    pub(crate) fn compose(&self) -> String {
        let mut text = SERVICE.to_owned();
        let mut variables = vec!["RELEASE=0".to_owned(), "SERVICE={{.Service.Name}}".to_owned()];
        let mut mounts = vec!["/run/witness:/run/witness:ro"];
        let mut rest = format!("secrets: {{{SECRET}: {{file: '${{COMPOSE_PROJECT_NAME}}.key'}}}}\n");
        if self.loads_env_file {
            text += "    env_file: .env\n";
        } else {
            variables.push(format!("{VARIABLE}=${{{VARIABLE}}}"));
        }
        if self.has_url {
            variables.push(format!("DATABASE_URL=db://app:${{{VARIABLE}}}@db"));
        }
        if self.storage == Storage::Stateful {
            variables.extend(["LEDGER={{.Service.Name}}", "TARGET=/data", "MODE=rw"].map(String::from));
            mounts.push("data:/data");
            rest += "volumes: {data: {}}\n";
        }
        format!("{text}    environment: {variables:?}\n    volumes: {mounts:?}\n{rest}")
    }
}
