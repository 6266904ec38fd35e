//! Recognises a database server in an image of any name, such as one that is built `FROM postgres`.

use super::commands::Database;
use super::servers::{SERVERS, Server};
use super::value_in;
use crate::services::task::ContainerSpec;

/// Name of the fact that has the [key](Server::key) of the server that an image starts.
const SERVER_FACT: &str = "skep.server";
/// The image pgautoupgrade has this variable. It converts older files by itself, so no rule about versions fits it.
const CONVERTER_VARIABLE: &str = "PGTARGET";
/// PostgreSQL's image for Debian has its package's version in this variable.
pub(super) const PACKAGE_VARIABLE: &str = "PG_VERSION";
/// PostgreSQL's image for Alpine is compiled from the source, whose digest is in this variable.
pub(super) const SOURCE_VARIABLE: &str = "PG_SHA256";

/// Returns what an image's config tells about its database, as lines of the form `NAME=VALUE`.
pub fn facts_of_image(variables: &[String], entrypoint: &[String], command: &[String]) -> Vec<String> {
    let is_about_database = |line: &&String| {
        let name = line.split('=').next().unwrap_or_default();
        let is_of = |server: &Server| server.version_variables.contains(&name) || name == server.folder_variable;
        !name.is_empty() && (SERVERS.iter().any(is_of) || [PACKAGE_VARIABLE, SOURCE_VARIABLE].contains(&name))
    };
    // An entrypoint of the owner's usually ends by running its arguments.
    let script = if command.is_empty() { entrypoint } else { command }.join(" ");
    let is_started = |server: &&Server| {
        server.version_variables.iter().any(|name| value_in(variables, name).is_some())
            && server.is_started_by_script(&script)
    };
    let server = SERVERS.iter().find(is_started).filter(|_| value_in(variables, CONVERTER_VARIABLE).is_none());
    let server = server.map(|server| format!("{SERVER_FACT}={}", server.key()));
    variables.iter().filter(is_about_database).cloned().chain(server).collect()
}

/// Records in the spec the server that its image starts, if the image's name does not tell it, and the container has
/// that server's data. `facts` are the result of [`facts_of_image`].
pub fn mark_server(container: &mut ContainerSpec, facts: &[String]) {
    let Some(key) = value_in(facts, SERVER_FACT).filter(|_| Database::of(container).is_none()) else { return };
    let mut marked = container.clone();
    key.clone_into(&mut marked.extras.get_or_insert_default().database);
    if Database::of(&marked).and_then(Database::data_mount).is_some() {
        *container = marked;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::task::Mount;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn an_image_of_any_name_is_a_server_if_it_starts_one_on_a_mount_of_its_data() {
        const DATA: &str = "/var/lib/postgresql/data";
        for (variables, entrypoint, command, target, expected) in [
            ("PG_MAJOR=17", "docker-entrypoint.sh", "postgres", DATA, Some("PostgreSQL")),
            ("PG_MAJOR=18", "/own-start.sh", "postgres -c fsync=on", "/var/lib/postgresql", Some("PostgreSQL")),
            (
                "MARIADB_VERSION=1:11.8.2",
                "docker-entrypoint.sh",
                "mariadbd",
                "/var/lib/mysql",
                Some("MariaDB or MySQL"),
            ),
            ("PG_MAJOR=17", "docker-entrypoint.sh", "pgbackrest server", DATA, None),
            ("PG_MAJOR=17", "/init.sh", "", DATA, None),
            ("PG_MAJOR=17", "docker-entrypoint.sh", "postgres", "/backups", None),
            ("PG_MAJOR=17 PGTARGET=17", "docker-entrypoint.sh", "postgres", DATA, None),
            ("NODE_VERSION=22", "docker-entrypoint.sh", "", DATA, None),
        ] {
            let mounts = vec![Mount { source: "data".into(), target: target.into(), ..Mount::default() }];
            let mut container = ContainerSpec { image: "shop-db".into(), mounts, ..ContainerSpec::default() };
            mark_server(&mut container, &facts_of_image(&words(variables), &words(entrypoint), &words(command)));
            assert_eq!(Database::of(&container).map(Database::name), expected, "{variables} {command} {target}");
        }
    }
}
