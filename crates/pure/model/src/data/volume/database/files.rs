//! Reads from a database's files which server has written them. The result has the form of the variables of that
//! server's image, such as `PG_MAJOR=17`, so that one set of rules compares files and images.

use std::collections::BTreeMap;

use super::steps::Series;

/// The folders in a server's folder whose files count as well.
pub const SUBFOLDERS: [&str; 2] = ["appendonlydir", "admin"];
/// The size of a page of WiredTiger. No other file has its version further from its start.
const PAGE_BYTES: usize = 4096;
/// MongoDB's collection with the version has a few documents.
const SMALL_COLLECTION_BYTES: usize = 128 << 10;
/// InnoDB's log names its creator within this many bytes.
const LOG_HEADER_BYTES: usize = 96;

/// A kind of file that may name a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionFile {
    PostgresVersion,
    MysqlDictionary,
    UpgradeInfo,
    InnodbLog,
    RedisSnapshot,
    MongoCollection,
}

impl VersionFile {
    pub fn of(name: &str, bytes: u64) -> Option<Self> {
        let has_ends = |start: &str, end: &str| name.starts_with(start) && name.ends_with(end);
        match name {
            "PG_VERSION" => Some(Self::PostgresVersion),
            "mysql.ibd" => Some(Self::MysqlDictionary),
            "mariadb_upgrade_info" | "mysql_upgrade_info" => Some(Self::UpgradeInfo),
            "ib_logfile0" => Some(Self::InnodbLog),
            "dump.rdb" | "appendonly.aof" => Some(Self::RedisSnapshot),
            _ if has_ends("", ".base.rdb") => Some(Self::RedisSnapshot),
            _ if has_ends("collection-", ".wt") && bytes < SMALL_COLLECTION_BYTES as u64 => Some(Self::MongoCollection),
            _ => None,
        }
    }

    /// The length of the file's beginning that [`Versions::add`] needs.
    pub fn needed_bytes(self) -> u64 {
        (if self == Self::MongoCollection { SMALL_COLLECTION_BYTES } else { PAGE_BYTES }) as u64
    }

    /// Returns the variable and its value.
    fn version(self, content: &[u8]) -> Option<(&'static str, String)> {
        match self {
            Self::PostgresVersion => Some(("PG_MAJOR", number_at(content)?)),
            Self::MysqlDictionary => {
                let id = u32::from_be_bytes(content.get(8..12)?.try_into().ok()?);
                (id != 0).then(|| ("MYSQL_VERSION", format!("{}.{}.{}", id / 10_000, id / 100 % 100, id % 100)))
            }
            Self::UpgradeInfo => {
                let variable = if after(content, b"MariaDB").is_some() { "MARIADB_VERSION" } else { "MYSQL_VERSION" };
                Some((variable, number_at(content)?))
            }
            Self::InnodbLog => {
                let header = content.get(..LOG_HEADER_BYTES)?;
                let creators = [("MARIADB_VERSION", "MariaDB "), ("MYSQL_VERSION", "MySQL ")];
                creators.into_iter().find_map(|(name, text)| Some((name, number_at(after(header, text.as_bytes())?)?)))
            }
            Self::RedisSnapshot => {
                let fields = [("VALKEY_VERSION", "valkey-ver"), ("REDIS_VERSION", "redis-ver")];
                fields.into_iter().find_map(|(name, field)| {
                    let (length, text) = after(content, field.as_bytes())?.split_first()?;
                    Some((name, number_at(text.get(..usize::from(*length))?)?))
                })
            }
            Self::MongoCollection => {
                // The file also has earlier states of the page. The present one has the highest write generation.
                let of_pages = content.chunks(PAGE_BYTES).filter_map(|page| {
                    let text = after(page, b"featureCompatibilityVersion\0\x02version\0")?.get(4..)?;
                    Some((u64::from_le_bytes(page.get(8..16)?.try_into().ok()?), number_at(text)?))
                });
                Some(("MONGO_VERSION", of_pages.max()?.1))
            }
        }
    }
}

fn after<'a>(content: &'a [u8], mark: &[u8]) -> Option<&'a [u8]> {
    Some(&content[content.windows(mark.len()).position(|window| window == mark)? + mark.len()..])
}

/// Returns the digits and dots with which the content begins.
fn number_at(content: &[u8]) -> Option<String> {
    const MAX_LENGTH: usize = 16;
    let letters = content.iter().take(MAX_LENGTH).take_while(|byte| byte.is_ascii_digit() || **byte == b'.');
    Some(letters.copied().map(char::from).collect::<String>()).filter(|number| !number.is_empty())
}

/// The newest version of each server that the files of one folder name.
#[derive(Default)]
pub struct Versions(BTreeMap<&'static str, String>);

impl Versions {
    pub fn add(&mut self, file: VersionFile, content: &[u8]) {
        let Some((variable, version)) = file.version(content) else { return };
        if self.0.get(variable).is_none_or(|known| Series::parse(known) < Series::parse(&version)) {
            self.0.insert(variable, version);
        }
    }

    pub fn into_facts(self) -> Vec<String> {
        self.0.into_iter().map(|(variable, version)| format!("{variable}={version}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(files: &[(&str, &[u8])]) -> String {
        let mut versions = Versions::default();
        for (name, content) in files {
            VersionFile::of(name, content.len() as u64).into_iter().for_each(|file| versions.add(file, content));
        }
        versions.into_facts().join(" ")
    }

    fn page(parts: &[&[u8]]) -> Vec<u8> {
        let mut page = parts.concat();
        page.resize(PAGE_BYTES, 0);
        page
    }

    #[test]
    fn each_server_names_its_version_in_a_file_and_a_cut_file_is_no_fault() {
        let log = page(&[b"Phys\0\0\0\0\0\0\0\0\0\0\x30\0MariaDB 10.11.19"]);
        let dictionary = page(&[&[0; 8], &80402_u32.to_be_bytes()]);
        let cases: [(&str, &[u8], &str); 10] = [
            ("PG_VERSION", b"17\n", "PG_MAJOR=17"),
            ("PG_VERSION", b"none", ""),
            ("mysql.ibd", &dictionary, "MYSQL_VERSION=8.4.2"),
            ("mysql_upgrade_info", b"5.7.44", "MYSQL_VERSION=5.7.44"),
            ("mariadb_upgrade_info", b"11.8.2-MariaDB\0", "MARIADB_VERSION=11.8.2"),
            ("ib_logfile0", &log, "MARIADB_VERSION=10.11.19"),
            ("dump.rdb", b"REDIS0012\xfa\x09redis-ver\x057.4.21", "REDIS_VERSION=7.4.2"),
            ("appendonly.aof.1.base.rdb", b"REDIS0011\xfa\x0avalkey-ver\x058.1.3\xfa", "VALKEY_VERSION=8.1.3"),
            ("appendonly.aof", b"*2\r\n$6\r\nSELECT\r\n", ""),
            ("notes.txt", b"17\n", ""),
        ];
        for (name, content, expected) in cases {
            assert_eq!(facts(&[(name, content)]), expected, "{name}");
            (0..content.len().min(200)).for_each(|length| drop(facts(&[(name, &content[..length])])));
        }
        let older = ("mysql_upgrade_info", &b"10.6.2-MariaDB"[..]);
        assert_eq!(facts(&[older, ("ib_logfile0", &log), older]), "MARIADB_VERSION=10.11.19");
    }

    #[test]
    fn the_page_that_mongodb_wrote_last_has_the_version() {
        let with = |generation: u64, version: &[u8]| {
            page(&[
                &[0; 8],
                &generation.to_le_bytes(),
                b"featureCompatibilityVersion\0\x02version\0\x04\0\0\0",
                version,
            ])
        };
        let file = [page(&[]), with(9, b"8.0"), with(300, b"7.0"), with(2, b"6.0")].concat();
        assert_eq!(facts(&[("collection-0-42.wt", &file)]), "MONGO_VERSION=7.0");
        assert_eq!(VersionFile::of("collection-0-42.wt", 1 << 20), None);
    }
}
