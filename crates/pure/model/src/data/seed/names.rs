//! Guesses from a file's name whether the file is source code, application data (such as a database or uploads), or
//! disposable (such as a cache).
//!
//! A deploy treats code and data in a bind-mounted folder differently. With these guesses, users rarely have to declare
//! which is which. Even after a wrong guess, a deploy never replaces a file that a task wrote.

use crate::containers::shipped::split;

/// Files that a database server keeps in its folder: PostgreSQL, MySQL, MariaDB, MongoDB, LMDB, Redis, MinIO,
/// Elasticsearch and Prometheus.
const DATABASE_MARKS: &str = "PG_VERSION ibdata1 aria_log_control WiredTiger data.mdb appendonly.aof.manifest \
    .minio.sys node.lock queries.active";
const DATABASE_ENDINGS: &str = "bolt db db3 duckdb rdb sqlite sqlite3";
/// SQLite keeps these files beside a database.
pub const JOURNAL_SUFFIXES: [&str; 3] = ["-wal", "-shm", "-journal"];
/// Folders that programs fill.
const DATA_FOLDERS: &str = "log logs upload uploads";
/// Endings of programs and settings. Programs often write `json`, `txt` and `xml`, so those tell nothing.
const SOURCE_ENDINGS: &str = "bash c cfg cjs cnf conf config cpp cs css env erb ex exs go h hcl htaccess htm html ini j2 \
    java js jsx kt lua mjs php pl properties py rb rs scss sh svelte template tmpl toml tpl ts tsx twig vcl vue yaml yml";
const SOURCE_NAMES: &str = "Caddyfile Corefile Dockerfile Gemfile Makefile Procfile package.json requirements.txt";
/// Files that only make git or a file manager know a folder.
const PLACEHOLDERS: &str = ".gitkeep .gitignore .keep .DS_Store";
/// Folders and endings of files that tools make again.
const DISPOSABLE_FOLDERS: &str = "__pycache__ node_modules .git .cache .pytest_cache .mypy_cache";
const DISPOSABLE_ENDINGS: &str = "pid pyc sock";
/// Git looks at as many bytes to tell text from other content.
const TEXT_SAMPLE_BYTES: usize = 8000;

fn is_among(words: &str, word: &str) -> bool {
    words.split(' ').any(|listed| listed == word)
}

fn has_ending(endings: &str, name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, ending)| is_among(endings, ending))
}

pub fn is_binary(content: &[u8]) -> bool {
    content.iter().take(TEXT_SAMPLE_BYTES).any(|byte| *byte == 0)
}

/// Whether the folder that has an entry of this name belongs to a database server.
pub fn marks_database_folder(name: &str) -> bool {
    // LevelDB and RocksDB.
    is_among(DATABASE_MARKS, name) || name.starts_with("MANIFEST-0")
}

/// Whether a file of this name is a database unless it is text, as the `.db` files of name servers are.
pub fn may_be_database(name: &str) -> bool {
    has_ending(DATABASE_ENDINGS, name)
}

pub fn is_database_journal(name: &str) -> bool {
    JOURNAL_SUFFIXES.iter().filter_map(|suffix| name.strip_suffix(suffix)).any(may_be_database)
}

pub fn is_data_folder(name: &str) -> bool {
    is_among(DATA_FOLDERS, name)
}

/// Whether a file is named as people name programs and settings.
pub fn is_source(path: &str) -> bool {
    let name = split(path).1;
    has_ending(SOURCE_ENDINGS, name) || is_among(SOURCE_NAMES, name)
}

pub fn is_placeholder(path: &str) -> bool {
    is_among(PLACEHOLDERS, split(path).1)
}

/// Whether nobody would miss the file.
pub fn is_disposable(path: &str) -> bool {
    is_placeholder(path)
        || has_ending(DISPOSABLE_ENDINGS, path)
        || path.split('/').any(|name| is_among(DISPOSABLE_FOLDERS, name))
}
