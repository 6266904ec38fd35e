//! The docker CLI and Compose that drive a lab. `./test` installs them, and sets the variables.

use std::ffi::OsString;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    /// The CLI on the PATH, which a lab has unless its test chooses. Released daemons refuse updates from CLI 29.
    OnPath,
    /// The newest that can be installed.
    Newest,
    /// CLI 20.10 and Compose 1.29.
    Debian12,
}

impl Clients {
    pub fn docker(self) -> OsString {
        match self {
            Self::OnPath => std::env::var_os("SKEP_E2E_DOCKER").unwrap_or_else(|| "docker".into()),
            Self::Newest => std::env::var_os("SKEP_E2E_NEWEST_DOCKER").unwrap_or_else(|| Self::OnPath.docker()),
            Self::Debian12 => named_by("SKEP_E2E_OLD_DOCKER"),
        }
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
