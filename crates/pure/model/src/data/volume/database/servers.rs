//! The table of the database servers that skep can recognise and back up as dumps.
//!
//! Each row has a shell script with the functions `is_ready`, `dump`, `load` and `after_load`. If the server keeps
//! passwords in its data, the script also has `before_start`.

pub(super) struct Server {
    pub(super) name: &'static str,
    /// Last parts of the names of its usual images.
    pub(super) images: &'static [&'static str],
    pub(super) programs: &'static [&'static str],
    pub(super) port: u16,
    /// The folder in which its official image keeps the data.
    pub(super) folder: &'static str,
    /// The folders of other makers' images: Bitnami's, and timescaledb-ha.
    pub(super) other_folders: &'static [&'static str],
    /// The option that names another folder.
    pub(super) folder_option: &'static str,
    /// The variables that do so. The first is the official image's.
    pub(super) folder_variables: &'static [&'static str],
    /// A file that every such folder has.
    pub(super) first_file: &'static str,
    /// True if it often runs without data to keep, so that it gets the rules of any other writer.
    pub(super) may_be_cache: bool,
    /// The variables with passwords that its image reads only for a new database.
    pub(super) passwords: &'static [&'static str],
    /// Options with which its script cannot set those.
    pub(super) options_against_passwords: &'static [&'static str],
    /// The variables in which its images have their version.
    pub(super) version_variables: &'static [&'static str],
    /// True if it reads only the files of its own major version, which `first_file` has.
    pub(super) is_bound_to_major: bool,
    pub(super) script: &'static str,
}

impl Server {
    /// The name under which a spec stores the server. It must never change.
    pub(super) fn key(&self) -> &'static str {
        self.programs[0]
    }
}

pub(super) static POSTGRESQL: &Server = &SERVERS[0];

pub(super) static SERVERS: [Server; 4] = [
    Server {
        name: "PostgreSQL",
        images: &["postgres", "postgresql", "postgis", "timescaledb", "pgvector"],
        programs: &["postgres"],
        port: 5432,
        folder: "/var/lib/postgresql/data",
        other_folders: &["/bitnami/postgresql/data", "/home/postgres/pgdata/data"],
        folder_option: "-D",
        folder_variables: &["PGDATA", "POSTGRESQL_DATA_DIR"],
        first_file: "PG_VERSION",
        may_be_cache: false,
        passwords: &["POSTGRES_PASSWORD"],
        options_against_passwords: &[],
        version_variables: &["PG_MAJOR"],
        is_bound_to_major: true,
        script: include_str!("postgresql.sh"),
    },
    Server {
        name: "MariaDB or MySQL",
        images: &["mysql", "percona", "mariadb"],
        programs: &["mysqld", "mysqld_safe", "mariadbd", "mariadbd-safe"],
        port: 3306,
        folder: "/var/lib/mysql",
        other_folders: &["/bitnami/mariadb/data", "/bitnami/mysql/data"],
        folder_option: "--datadir",
        folder_variables: &[],
        first_file: "ibdata1",
        may_be_cache: false,
        passwords: &["MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD", "MARIADB_PASSWORD", "MYSQL_PASSWORD"],
        options_against_passwords: &["--init-file", "--defaults-file", "--no-defaults"],
        version_variables: &["MARIADB_VERSION", "MYSQL_VERSION"],
        is_bound_to_major: false,
        script: include_str!("mysql.sh"),
    },
    Server {
        name: "MongoDB",
        images: &["mongo", "mongodb"],
        programs: &["mongod"],
        port: 27017,
        folder: "/data/db",
        other_folders: &["/bitnami/mongodb/data/db"],
        folder_option: "--dbpath",
        folder_variables: &[],
        first_file: "WiredTiger",
        may_be_cache: false,
        passwords: &["MONGO_INITDB_ROOT_PASSWORD"],
        // A member of a replica set must not be written to alone.
        options_against_passwords: &["--replSet", "--config", "-f"],
        version_variables: &["MONGO_VERSION"],
        is_bound_to_major: false,
        script: include_str!("mongodb.sh"),
    },
    Server {
        name: "Redis",
        images: &["redis", "valkey"],
        programs: &["redis-server", "valkey-server"],
        port: 6379,
        folder: "/data",
        other_folders: &["/bitnami/redis/data", "/bitnami/valkey/data"],
        folder_option: "--dir",
        folder_variables: &[],
        first_file: "dump.rdb",
        may_be_cache: true,
        passwords: &[],
        options_against_passwords: &[],
        version_variables: &["REDIS_VERSION", "VALKEY_VERSION"],
        is_bound_to_major: false,
        script: include_str!("redis.sh"),
    },
];
