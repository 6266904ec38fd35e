//! Finds the docker CLI and Compose that the tests use. `./test` installs them, and sets the environment variables that
//! lead to them.

use std::ffi::OsString;
use std::path::PathBuf;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    /// The default of a lab: the CLI on the PATH, where `./test` puts the newest that it can install.
    Newest,
    /// CLI 20.10 and Compose 1.29.
    Debian12,
}

impl Clients {
    pub fn docker(self) -> OsString {
        match self {
            Self::Newest => "docker".into(),
            Self::Debian12 => named_by("SKEP_E2E_OLD_DOCKER"),
        }
    }

    /// A `PATH` on which scripts find this CLI as `docker`.
    pub fn path(self) -> OsString {
        let path = std::env::var_os("PATH").unwrap_or_default();
        if self == Self::Newest {
            return path;
        }
        let folder = PathBuf::from(self.docker()).with_file_name("");
        std::env::join_paths([folder].into_iter().chain(std::env::split_paths(&path))).expect("no colon in a folder")
    }

    pub fn compose(self) -> OsString {
        named_by(if self == Self::Debian12 { "SKEP_E2E_OLD_COMPOSE" } else { "SKEP_COMPOSE_ORACLE" })
    }
}

fn named_by(variable: &str) -> OsString {
    std::env::var_os(variable).unwrap_or_else(|| panic!("{variable} must name the client: run ./test"))
}

/// Makes two tests of each function that takes [`Clients`]: `newest::NAME` and `debian_12::NAME`.
#[macro_export]
macro_rules! with_all_clients {
    ($($name:ident),+) => {
        mod newest {
            $(#[test] fn $name() { super::$name($crate::Clients::Newest) })+
        }
        mod debian_12 {
            $(#[test] fn $name() { super::$name($crate::Clients::Debian12) })+
        }
    };
}
