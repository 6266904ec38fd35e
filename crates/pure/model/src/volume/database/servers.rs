//! The table of the database servers that skep knows. Each row has a script with the functions `is_ready`, `dump`,
//! `load` and `after_load`, and with `before_start` if the server keeps passwords in its data.

pub(super) struct Server {
    pub(super) name: &'static str,
    /// Last parts of the names of its usual images.
    pub(super) images: &'static [&'static str],
    pub(super) programs: &'static [&'static str],
    /// The folder in which its official image keeps the data.
    pub(super) folder: &'static str,
    /// The option that names another folder.
    pub(super) folder_option: &'static str,
    /// The variable that does so, or an empty text.
    pub(super) folder_variable: &'static str,
    /// A file that every such folder has.
    pub(super) first_file: &'static str,
    /// True if it often runs without data to keep, so that it gets the rules of any other writer.
    pub(super) may_be_cache: bool,
    /// The variables with passwords that its image reads only for a new database.
    pub(super) passwords: &'static [&'static str],
    /// Options with which its script cannot set those.
    pub(super) options_against_passwords: &'static [&'static str],
    /// The image's variable with the major version, if only that version reads the files. `first_file` has theirs.
    /// The other servers convert older files by themselves.
    pub(super) major_variable: Option<&'static str>,
    pub(super) script: &'static str,
}

pub(super) static SERVERS: [Server; 4] = [
    Server {
        name: "PostgreSQL",
        images: &["postgres", "postgresql", "postgis", "timescaledb", "pgvector"],
        programs: &["postgres"],
        folder: "/var/lib/postgresql/data",
        folder_option: "-D",
        folder_variable: "PGDATA",
        first_file: "PG_VERSION",
        may_be_cache: false,
        passwords: &["POSTGRES_PASSWORD"],
        options_against_passwords: &[],
        major_variable: Some("PG_MAJOR"),
        script: include_str!("postgresql.sh"),
    },
    Server {
        name: "MariaDB or MySQL",
        images: &["mysql", "percona", "mariadb"],
        programs: &["mysqld", "mysqld_safe", "mariadbd", "mariadbd-safe"],
        folder: "/var/lib/mysql",
        folder_option: "--datadir",
        folder_variable: "",
        first_file: "ibdata1",
        may_be_cache: false,
        passwords: &["MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD", "MARIADB_PASSWORD", "MYSQL_PASSWORD"],
        options_against_passwords: &["--init-file", "--defaults-file", "--no-defaults"],
        major_variable: None,
        script: include_str!("mysql.sh"),
    },
    Server {
        name: "MongoDB",
        images: &["mongo", "mongodb"],
        programs: &["mongod"],
        folder: "/data/db",
        folder_option: "--dbpath",
        folder_variable: "",
        first_file: "WiredTiger",
        may_be_cache: false,
        passwords: &["MONGO_INITDB_ROOT_PASSWORD"],
        // A member of a replica set must not be written to alone.
        options_against_passwords: &["--replSet", "--config", "-f"],
        major_variable: None,
        script: include_str!("mongodb.sh"),
    },
    Server {
        name: "Redis",
        images: &["redis", "valkey"],
        programs: &["redis-server", "valkey-server"],
        folder: "/data",
        folder_option: "--dir",
        folder_variable: "",
        first_file: "dump.rdb",
        may_be_cache: true,
        passwords: &[],
        options_against_passwords: &[],
        major_variable: None,
        script: include_str!("redis.sh"),
    },
];
