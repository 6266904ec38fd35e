//! Recognises the common database servers in a service's spec. Two of them never share their files, and one that finds
//! no files starts empty without an error. A server that is not recognised gets the rules of any other writer.

use super::writers::Program;
use crate::path::clean;
use crate::storage::{holds_data, is_within};
use crate::task::{ContainerSpec, Mount};

struct Server {
    /// Last parts of the names of its usual images.
    images: &'static [&'static str],
    program: &'static str,
    /// The folder in which its official image keeps the data.
    folder: &'static str,
}

const SERVERS: [Server; 4] = [
    Server {
        images: &["postgres", "postgresql", "postgis", "timescaledb", "pgvector"],
        program: "postgres",
        folder: "/var/lib/postgresql/data",
    },
    Server { images: &["mysql", "percona"], program: "mysqld", folder: "/var/lib/mysql" },
    Server { images: &["mariadb"], program: "mariadbd", folder: "/var/lib/mysql" },
    Server { images: &["mongo", "mongodb"], program: "mongod", folder: "/data/db" },
];
/// The folders in which such an image has settings, first scripts and dumps.
const OTHER_FOLDERS: [&str; 5] = ["/etc", "/docker-entrypoint-initdb.d", "/backup", "/backups", "/var/log"];

/// The server whose image the container has, unless it runs a tool of that image, such as `pg_dump`.
fn server(container: &ContainerSpec) -> Option<&'static Server> {
    let image = Program::new(&container.image, &[], &[]).image;
    let server = SERVERS.iter().find(|server| server.images.contains(&image.as_str()))?;
    let first_word = container.command.iter().chain(&container.args).next();
    let is_server = |word: &String| word.starts_with('-') || word == server.program || word == "mysqld";
    first_word.is_none_or(is_server).then_some(server)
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
            ("postgres:17", "pg_dump shop", false),
            ("postgres-exporter", "", false),
        ] {
            assert_eq!(mounts(&container(image, command, "/data")).count() == 1, is_server, "{image} {command}");
        }
    }

    #[test]
    fn a_mount_of_settings_or_scripts_keeps_no_data() {
        let unkept = |target| unkept_folder(&container("mysql:8", "", target));
        assert_eq!(unkept("/docker-entrypoint-initdb.d/shop.sql"), Some("/var/lib/mysql"));
        assert_eq!(unkept("/var/lib/mysql"), None);
    }
}
