//! Builds the shell commands that dump, load and check a database, for the database servers that the sibling module
//! `servers` lists.

use super::servers::{SERVERS, Server};
use super::{any_server, command_line, folder_of, value_in, words};
use crate::path::clean;
use crate::services::storage::is_within;
use crate::services::task::ContainerSpec;

/// The server in a test of a backup waits until its container has this file, which is made when the data is there.
pub const START_FILE: &str = "/dev/shm/.skep-start";
const LOAD: &str = "load && after_load";

/// A container that runs a known server.
#[derive(Clone, Copy)]
pub struct Database<'a> {
    pub(super) server: &'static Server,
    pub(super) container: &'a ContainerSpec,
}

impl<'a> Database<'a> {
    pub fn of(container: &'a ContainerSpec) -> Option<Self> {
        Some(Self { server: any_server(container)?, container })
    }

    /// Also takes an image of another name for the server whose usual folder it writes to.
    pub fn guessed(container: &'a ContainerSpec) -> Option<Self> {
        let has_folder = |server: &&Server| {
            let folders = server.other_folders.iter().chain([&server.folder]);
            let mut parents = folders.map(|folder| folder.trim_end_matches("/data"));
            let written = || container.mounts.iter().filter(|mount| !mount.read_only);
            !server.may_be_cache && parents.any(|parent| written().any(|it| is_within(&clean(&it.target), parent)))
        };
        Some(Self { server: any_server(container).or_else(|| SERVERS.iter().find(has_folder))?, container })
    }

    pub fn name(self) -> &'static str {
        self.server.name
    }

    /// The name under which a spec stores the server.
    pub fn key(self) -> &'static str {
        self.server.key()
    }

    pub fn usual_port(self) -> u16 {
        self.server.port
    }

    /// Returns the index of the innermost mount that has the server's files.
    pub fn data_mount(self) -> Option<usize> {
        let folder = folder_of(self.server, self.container);
        let mounts = self.container.mounts.iter().enumerate();
        let around = mounts.filter(|(_, mount)| !mount.read_only && is_within(&folder, &clean(&mount.target)));
        Some(around.max_by_key(|(_, mount)| mount.target.len())?.0)
    }

    /// Succeeds if the server accepts clients.
    pub fn ready_command(self) -> String {
        self.command("is_ready")
    }

    /// Returns the variable that gives the server an admin password which no dump can know, if the spec has it.
    pub fn random_password_variable(self) -> Option<&'static str> {
        let is_set = |name: &str| value_in(&self.container.env, name).is_some_and(|value| !value.is_empty());
        ["MARIADB_RANDOM_ROOT_PASSWORD", "MYSQL_RANDOM_ROOT_PASSWORD"]
            .into_iter()
            .find(|name| is_set(name) && self.server.key() == "mysqld")
    }

    pub fn dump_command(self) -> String {
        self.command("dump")
    }

    /// Loads the output of [`Self::dump_command`] into a new server.
    pub fn load_command(self) -> String {
        self.command(LOAD)
    }

    /// Lets a server that waits for [`START_FILE`] start on existing files. If it cannot read them, the command prints
    /// why.
    pub fn open_command(self) -> String {
        let first_file = if self.server.may_be_cache { "." } else { self.server.first_file };
        self.command(&format!(
            "require_file {first_file} && before_test && : >{START_FILE} && await_opened && print_damage"
        ))
    }

    /// Whether the server reads all its data into memory.
    pub fn is_in_memory(self) -> bool {
        self.server.may_be_cache
    }

    /// Whether this is the [`Self::load_command`] of any container.
    pub fn is_load_command(command: &str) -> bool {
        command.ends_with(LOAD)
    }

    /// Extends a user's own command that loads a dump, so that the image starts on the result.
    pub fn after_own_load(self, load: &str) -> String {
        // The user's dump may be of anything, and a new password is no business of a restore.
        if self.is_bound_to_major() || self.server.may_be_cache {
            return load.to_owned();
        }
        format!("(\n{load}\n) || exit\n{}", self.command("after_load"))
    }

    /// The variables whose passwords [`Self::start_command`] can set in the data.
    pub fn password_variables(self) -> &'static [&'static str] {
        let line = command_line(self.container);
        let mut options = words(&line).map(|word| word.split('=').next().unwrap_or(word));
        let is_prevented = options.any(|option| self.server.options_against_passwords.contains(&option));
        // The start script of Bitnami's images passes no option on, and admits nobody without the old password.
        if is_prevented || is_within(&folder_of(self.server, self.container), "/bitnami") {
            &[]
        } else {
            self.server.passwords
        }
    }

    /// Whether a new password in its variables is the server's after the next start.
    pub fn follows_passwords(self) -> bool {
        self.password_variables() == self.server.passwords
    }

    /// Gives the accounts in the data the passwords of these variables, and runs its arguments.
    pub fn start_command(self, variables: &[&str]) -> String {
        self.command(&format!("due={}\nbefore_start \"$@\"\nexec \"$@\"", quoted(&variables.join(" "))))
    }

    pub(super) fn command(self, calls: &str) -> String {
        let mut text = format!("folder={}\n", quoted(&folder_of(self.server, self.container)));
        let mut arguments = self.container.command.iter().chain(&self.container.args);
        if let Some(password) = arguments.find(|word| *word == "--requirepass").and_then(|_| arguments.next()) {
            text += &format!("given_password={}\n", quoted(password));
        }
        text + &functions_of(self.server) + calls
    }
}

pub(super) fn functions_of(server: &Server) -> String {
    without_comments(include_str!("common.sh")) + &without_comments(server.script)
}

pub(super) fn without_comments(script: &str) -> String {
    let lines = script.lines().map(str::trim_start).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.flat_map(|line| [line, "\n"]).collect()
}

pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
