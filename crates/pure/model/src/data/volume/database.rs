//! Recognises the common database servers in a service's spec.
//!
//! The volumes of databases need stricter rules than other volumes. Two servers must never share their files, and a
//! server that finds no files starts an empty database without an error. A server that is not recognised is treated
//! like any other program that writes to a volume.

mod commands;
pub mod files;
mod images;
mod servers;
mod steps;
mod upgrade;
mod versions;

pub use self::commands::{Database, START_FILE};
pub use self::images::{facts_of_image, mark_server};
use self::servers::{SERVERS, Server};
pub use self::steps::{Series, UnsupportedStep};
pub use self::upgrade::{Examination, UpgradeNeed};
use super::writers::Program;
use crate::path::clean;
use crate::services::storage::{holds_data, is_within};
use crate::services::task::{ContainerSpec, Mount, Task};

/// Programs and words of a shell that are followed by the command which they run.
const WRAPPERS: [&str; 13] =
    ["sh", "ash", "bash", "dash", "exec", "env", "nice", "tini", "dumb-init", "numactl", "then", "else", "do"];
/// The same with a user's name before the command.
const USER_WRAPPERS: [&str; 4] = ["su", "gosu", "su-exec", "runuser"];
/// The folders in which such an image has settings, first scripts and dumps.
const OTHER_FOLDERS: [&str; 5] = ["/etc", "/docker-entrypoint-initdb.d", "/backup", "/backups", "/var/log"];

/// Returns the server that the container runs, if the rules for a database's data apply to it.
fn server(container: &ContainerSpec) -> Option<&'static Server> {
    any_server(container).filter(|server| !server.may_be_cache)
}

/// The server whose image the container has, unless it runs a tool of that image, such as `pg_dump`. An image of
/// another name counts if its deploy has found the server in it: see [`mark_server`].
fn any_server(container: &ContainerSpec) -> Option<&'static Server> {
    let image = Program::new(&container.image, &[], &[]).image;
    let marked = container.extras.as_ref().map_or("", |extras| &extras.database);
    let server = SERVERS.iter().find(|server| server.images.contains(&image.as_str()) || server.key() == marked)?;
    let line = command_line(container);
    (line.is_empty() || line.starts_with('-') || server.is_started_by_script(&line)).then_some(server)
}

fn command_line(container: &ContainerSpec) -> String {
    [&container.command[..], &container.args].concat().join(" ")
}

fn value_in<'a>(lines: &'a [String], name: &str) -> Option<&'a str> {
    lines.iter().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split_whitespace().map(|word| word.trim_matches(['\'', '"', ';']))
}

impl Server {
    fn is_started_by_script(&self, script: &str) -> bool {
        script.split([';', '&', '|', '\n', '(', ')']).any(|command| self.is_started_by(command))
    }

    /// Whether one command of a script runs the server, also behind shells and the image's entrypoint.
    fn is_started_by(&self, command: &str) -> bool {
        let mut words = words(command).filter(|word| !word.starts_with('-') && !word.contains('='));
        let mut has_entrypoint = false;
        while let Some(word) = words.next() {
            match word.rsplit('/').next().unwrap_or(word) {
                program if self.programs.contains(&program) => return true,
                program if USER_WRAPPERS.contains(&program) => _ = words.next(),
                program if program.starts_with("docker-entrypoint") => has_entrypoint = true,
                program if WRAPPERS.contains(&program) => {}
                _ => return false,
            }
        }
        has_entrypoint
    }
}

/// The folder in the container from which a database server reads its data, as far as the spec shows it.
pub fn data_folder(container: &ContainerSpec) -> Option<String> {
    Some(folder_of(server(container)?, container))
}

fn folder_of(server: &Server, container: &ContainerSpec) -> String {
    let line = command_line(container);
    // Earlier commands of a script, such as `pg_basebackup`, may have the same option.
    let is_server = |word: &str| server.programs.iter().any(|program| word.rsplit('/').next() == Some(program));
    let all = Vec::from_iter(words(&line));
    let own = &all[all.iter().rposition(|word| is_server(word)).unwrap_or(0)..];
    let of_option = own.iter().enumerate().find_map(|(at, word)| match word.strip_prefix(server.folder_option)? {
        "" => own.get(at + 1).copied(),
        joined => joined.strip_prefix('='),
    });
    let of_variables = server.folder_variables.iter().filter_map(|name| value_in(&container.env, name));
    let named = of_option.into_iter().chain(of_variables).find(|folder| folder.starts_with('/'));
    // A mount of all homes, or of the host's root, tells nothing about the image.
    let is_mounted = |folder: &&str| {
        let mut written = container.mounts.iter().filter(|mount| !mount.read_only).map(|mount| clean(&mount.target));
        written.any(|target| is_within(folder, &target) && !["/", "/home"].contains(&target.as_str()))
    };
    clean(named.or_else(|| server.other_folders.iter().copied().find(is_mounted)).unwrap_or(server.folder))
}

/// The name of a file that shows that a folder has the database of this server.
pub fn first_file(container: &ContainerSpec) -> Option<&'static str> {
    Some(server(container)?.first_file)
}

/// The mounts to which the container writes, if it is a database server.
pub fn mounts(container: &ContainerSpec) -> impl Iterator<Item = &Mount> {
    let is_server = !container.mounts.is_empty() && server(container).is_some();
    container.mounts.iter().filter(move |mount| {
        let target = clean(&mount.target);
        is_server
            && !mount.read_only
            && holds_data(mount)
            && !OTHER_FOLDERS.iter().any(|other| is_within(&target, other))
    })
}

/// The folder of a database server that has no mount for its data, which therefore ends with the task.
pub fn unkept_folder(container: &ContainerSpec) -> Option<&'static str> {
    let server = server(container)?;
    mounts(container).next().is_none().then_some(server.folder)
}

pub fn is_server(container: &ContainerSpec) -> bool {
    server(container).is_some()
}

impl Task {
    /// The paths of the container's anonymous volumes, without one that only lies around a database's mount.
    pub fn anonymous_data(&self) -> impl Iterator<Item = &String> {
        let paths = self.status.container.iter().flat_map(|status| &status.anonymous_volumes);
        paths.filter(|path| !Database::of(&self.spec.container).is_some_and(|it| it.is_around_data(path)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(image: &str, command: &str, target: &str) -> ContainerSpec {
        ContainerSpec {
            image: image.into(),
            args: command.split_whitespace().map(str::to_owned).collect(),
            mounts: vec![Mount { source: "data".into(), target: target.into(), ..Mount::default() }],
            ..ContainerSpec::default()
        }
    }

    #[test]
    fn a_server_is_known_by_its_image_and_a_tool_by_its_command() {
        for (image, command, is_server) in [
            ("postgres:17", "", true),
            ("mirror.example/postgis/postgis", "postgres -c fsync=on", true),
            ("mariadb", "--skip-name-resolve", true),
            ("postgres:17", "docker-entrypoint.sh postgres", true),
            ("postgres:17", "/usr/local/bin/docker-entrypoint.sh -c fsync=on", true),
            ("postgres:17", "/usr/lib/postgresql/17/bin/postgres -D /data", true),
            ("postgres:17", "bash -c 'chown -R postgres /data && exec gosu postgres postgres'", true),
            ("mariadb", "sh -c 'sleep 1; TZ=UTC mariadbd --user mysql'", true),
            ("postgres:17", "su - postgres -c 'pg_dump shop | gzip'", false),
            ("postgres:17", "sh -c 'until pg_isready -U postgres; do sleep 1; done'", false),
            ("postgres:17", "docker-entrypoint.sh psql -h postgres", false),
            ("postgres:17", "pg_dump shop", false),
            ("postgres-exporter", "", false),
        ] {
            assert_eq!(mounts(&container(image, command, "/data")).count() == 1, is_server, "{image} {command}");
        }
    }

    #[test]
    fn an_option_or_a_variable_names_the_folder_of_the_data() {
        let folder = |image, command, variable: &str| {
            data_folder(&ContainerSpec { env: vec![variable.into()], ..container(image, command, "/data") })
        };
        for (image, command, variable, expected) in [
            ("postgres", "", "TZ=UTC", "/var/lib/postgresql/data"),
            ("postgres", "", "PGDATA=/data/pg/", "/data/pg"),
            ("postgres", "postgres -D /data/other", "PGDATA=/data/pg", "/data/other"),
            ("postgres", "sh -c 'pg_basebackup -D /copy; postgres'", "PGDATA=/data/pg", "/data/pg"),
            ("mysql", "--datadir=/data/my", "PGDATA=/data/pg", "/data/my"),
            ("mongo", "mongod --dbpath /data/one", "", "/data/one"),
        ] {
            assert_eq!(folder(image, command, variable).as_deref(), Some(expected), "{command}");
        }
        assert_eq!(folder("postgres", "psql", "PGDATA=/data"), None);
    }

    #[test]
    fn a_mount_tells_that_the_image_has_another_makers_folder() {
        for (image, target, expected) in [
            ("bitnami/postgresql", "/bitnami/postgresql", "/bitnami/postgresql/data"),
            ("bitnami/mariadb", "/bitnami", "/bitnami/mariadb/data"),
            ("bitnami/mysql", "/bitnami/mysql/data", "/bitnami/mysql/data"),
            ("bitnami/mongodb", "/bitnami/mongodb", "/bitnami/mongodb/data/db"),
            ("postgres", "/home", "/var/lib/postgresql/data"),
        ] {
            let container = container(image, "", target);
            assert_eq!(data_folder(&container).as_deref(), Some(expected), "{image}");
            assert_eq!(Database::of(&container).unwrap().follows_passwords(), image == "postgres");
        }
    }

    #[test]
    fn a_mount_of_settings_or_scripts_keeps_no_data() {
        let unkept = |target| unkept_folder(&container("mysql:8", "", target));
        assert_eq!(unkept("/docker-entrypoint-initdb.d/shop.sql"), Some("/var/lib/mysql"));
        assert_eq!(unkept("/var/lib/mysql"), None);
    }
}
