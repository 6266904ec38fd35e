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
    let of_bitnami = version_of_bitnami(variables);
    let variables =
        &Vec::from_iter(major_in_path(variables).into_iter().chain(of_bitnami.clone()).chain(variables.to_vec()));
    let is_about_database = |line: &&String| {
        let name = line.split('=').next().unwrap_or_default();
        let is_of =
            |server: &Server| server.version_variables.contains(&name) || server.folder_variables.contains(&name);
        SERVERS.iter().any(is_of) || [PACKAGE_VARIABLE, SOURCE_VARIABLE].contains(&name)
    };
    // An entrypoint of the owner's usually ends by running its arguments.
    let script = if command.is_empty() { entrypoint } else { command }.join(" ");
    let is_started = |server: &&Server| {
        server.version_variables.iter().any(|name| value_in(variables, name).is_some())
            && (server.is_started_by_script(&script) || (of_bitnami.is_some() && script.ends_with("/run.sh")))
    };
    let server = SERVERS.iter().find(is_started).filter(|_| value_in(variables, CONVERTER_VARIABLE).is_none());
    let server = server.map(|server| format!("{SERVER_FACT}={}", server.key()));
    variables.iter().filter(is_about_database).cloned().chain(server).collect()
}

/// Returns the version of a server in one of Bitnami's images, in the variable of the official image.
fn version_of_bitnami(variables: &[String]) -> Option<String> {
    let version = value_in(variables, "APP_VERSION").or_else(|| value_in(variables, "BITNAMI_IMAGE_VERSION"))?;
    match value_in(variables, "BITNAMI_APP_NAME")? {
        "postgresql" => Some(format!("PG_MAJOR={}", version.split('.').next()?)),
        "mongodb" => Some(format!("MONGO_VERSION={version}")),
        name @ ("mariadb" | "mysql" | "redis" | "valkey") => Some(format!("{}_VERSION={version}", name.to_uppercase())),
        _ => None,
    }
}

/// The image timescaledb-ha tells its major version only by the path of its programs.
fn major_in_path(variables: &[String]) -> Option<String> {
    if value_in(variables, "PG_MAJOR").is_some() || value_in(variables, "PGDATA").is_none() {
        return None;
    }
    let mut folders = value_in(variables, "PATH")?.split(':');
    let major = folders.find_map(|folder| folder.strip_prefix("/usr/lib/postgresql/")?.strip_suffix("/bin"))?;
    Some(format!("PG_MAJOR={major}"))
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
            (
                "BITNAMI_APP_NAME=postgresql APP_VERSION=17.5.0",
                "/opt/bitnami/scripts/postgresql/entrypoint.sh",
                "/opt/bitnami/scripts/postgresql/run.sh",
                "/bitnami/postgresql",
                Some("PostgreSQL"),
            ),
            (
                "BITNAMI_APP_NAME=wordpress APP_VERSION=6.8.1",
                "",
                "/opt/bitnami/scripts/apache/run.sh",
                "/bitnami",
                None,
            ),
            (
                "PGDATA=/home/postgres/pgdata/data PATH=/usr/lib/postgresql/17/bin:/bin",
                "/docker-entrypoint.sh",
                "postgres",
                "/home/postgres/pgdata",
                Some("PostgreSQL"),
            ),
            ("NODE_VERSION=22", "docker-entrypoint.sh", "", DATA, None),
        ] {
            let mounts = vec![Mount { source: "data".into(), target: target.into(), ..Mount::default() }];
            let mut container = ContainerSpec { image: "shop-db".into(), mounts, ..ContainerSpec::default() };
            mark_server(&mut container, &facts_of_image(&words(variables), &words(entrypoint), &words(command)));
            assert_eq!(Database::of(&container).map(Database::name), expected, "{variables} {command} {target}");
        }
    }
}
