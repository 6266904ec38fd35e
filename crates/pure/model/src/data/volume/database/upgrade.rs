//! What a major upgrade of PostgreSQL needs of the disk and of the new image. The running server tells it, and a
//! temporary server of the new image says whether it has all that (ADR 0058).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::commands::{Database, functions_of, quoted, without_comments};
use super::servers::POSTGRESQL;
use crate::nodes::disk::Space;
use crate::text::plain;

const SCRIPT: &str = include_str!("postgresql_upgrade.sh");
/// The exit code of a check whose first need is not met. The others follow.
const FIRST_UNMET: usize = 10;
/// Higher exit codes belong to the shell and to signals.
const MAX_NEEDS: usize = 115;

/// The answer of a running server and its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Examination {
    /// One line for each size and each need, such as `bytes 8000000` or `extension postgis`.
    pub report: String,
    /// The size of the disk that has the volumes.
    pub disk_bytes: u64,
    pub free_bytes: u64,
}

/// Something that the old server has, and without which the load would fail or lock a client out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UpgradeNeed {
    /// This role logs in from other hosts without a password.
    PasswordlessLogin(String),
    /// This role logs in from other hosts, and its password is stored as an MD5 hash.
    Md5Login(String),
    /// This exact version of TimescaleDB.
    Timescale(String),
    /// A library that `ALTER SYSTEM` has told the server to load.
    Library(String),
    Extension(String),
}

impl Examination {
    /// Prints the report in the container of a PostgreSQL.
    pub fn command() -> String {
        format!("{}{}examine", functions_of(POSTGRESQL), without_comments(SCRIPT))
    }

    pub fn space(&self) -> Space {
        Space::new(self.disk_bytes, self.free_bytes)
    }

    /// The room for the dump and for the new server's files, by an estimate.
    pub fn needed_bytes(&self) -> u64 {
        let sizes = self.report.lines().filter_map(|line| line.strip_prefix("bytes ")?.parse().ok());
        sizes.fold(0, u64::saturating_add)
    }

    pub fn needs(&self) -> Vec<UpgradeNeed> {
        let needs = self.report.lines().filter_map(|line| {
            let (kind, name) = line.split_once(' ')?;
            let need: fn(String) -> UpgradeNeed = match kind {
                "passwordless" => UpgradeNeed::PasswordlessLogin,
                "md5" => UpgradeNeed::Md5Login,
                "timescaledb" => UpgradeNeed::Timescale,
                "library" => UpgradeNeed::Library,
                "extension" => UpgradeNeed::Extension,
                _ => return None,
            };
            Some(need(plain(name)))
        });
        BTreeSet::from_iter(needs).into_iter().take(MAX_NEEDS).collect()
    }
}

impl UpgradeNeed {
    /// Returns the need that the exit code of [`Database::check_command`] names.
    pub fn unmet(needs: &[Self], exit_code: i64) -> Option<&Self> {
        needs.get(usize::try_from(exit_code).ok()?.checked_sub(FIRST_UNMET)?)
    }

    /// Says that the new image lacks it, and the way on, as the end of a sentence about the service.
    pub fn refusal(&self) -> String {
        match self {
            Self::PasswordlessLogin(role) => format!(
                "would lock out the role {role}, which has no password. Give it one with ALTER ROLE and tell its \
                 clients, or set POSTGRES_HOST_AUTH_METHOD=trust"
            ),
            Self::Md5Login(role) => format!(
                "would lock out the role {role}, whose password is stored as an MD5 hash. Set that password again \
                 after `SET password_encryption = 'scram-sha-256'`"
            ),
            Self::Timescale(version) => format!(
                "has TimescaleDB {version}, which the new image lacks. First run `ALTER EXTENSION timescaledb UPDATE` \
                 in each database, also in template1, to a version that both images have"
            ),
            Self::Library(name) => format!(
                "loads the library {name}, which the new image lacks. Choose an image that has it, or take it out of \
                 the preloaded libraries with ALTER SYSTEM"
            ),
            Self::Extension(name) => format!(
                "has the extension {name}, which the new image lacks. Choose an image that has it, or drop the \
                 extension in each database"
            ),
        }
    }

    fn test(&self) -> String {
        let (function, name) = match self {
            Self::PasswordlessLogin(role) => ("has_passwordless_login", role),
            Self::Md5Login(role) => ("has_md5_login", role),
            Self::Timescale(version) => ("has_timescaledb", version),
            Self::Library(name) => ("has_library", name),
            Self::Extension(name) => ("has_extension", name),
        };
        format!("{function} {}", quoted(name))
    }
}

impl Database<'_> {
    /// Runs its arguments, which start a new server, and ends with 0 if that meets all needs.
    pub fn check_command(self, needs: &[UpgradeNeed]) -> String {
        let tests = needs.iter().zip(FIRST_UNMET..).map(|(need, code)| format!("{} || exit {code}", need.test()));
        let (functions, tests) = (without_comments(SCRIPT), Vec::from_iter(tests).join("\n"));
        self.command(&format!("{functions}start_helper \"$@\"\nawait_helper is_ready || exit 1\n{tests}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::task::ContainerSpec;

    #[test]
    fn a_report_gives_each_need_once_and_an_exit_code_names_it() {
        let report = "bytes 700\nextension vector\nbytes 42\nmd5 o'neil x\nextension vector\nnoise\n".to_owned();
        let examination = Examination { report, ..Examination::default() };
        let needs = examination.needs();
        assert_eq!(examination.needed_bytes(), 742);
        assert_eq!(needs, [UpgradeNeed::Md5Login("o'neil x".into()), UpgradeNeed::Extension("vector".into())]);

        let container = ContainerSpec { image: "postgres".into(), ..ContainerSpec::default() };
        let command = Database::of(&container).unwrap().check_command(&needs);
        assert!(command.ends_with("has_md5_login 'o'\\''neil x' || exit 10\nhas_extension 'vector' || exit 11"));
        let unmet = [-1, 1, 11, 12, 137].map(|code| UpgradeNeed::unmet(&needs, code));
        assert_eq!(unmet, [None, None, Some(&needs[1]), None, None]);
    }
}
