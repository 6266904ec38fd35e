//! The package formats in which an upgrade can arrive, such as .deb and .rpm, and the host's tools that unpack and
//! install them.

use std::path::Path;

use serde::{Deserialize, Serialize};
use tokio::process::Command;

use crate::error::{Error, Result, cannot};
use crate::tool;

/// Path at which both packages install the program.
const PACKAGED_PROGRAM: &str = "/usr/bin/skep";

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    Program,
    Tarball,
    Package(Manager),
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Manager {
    Dpkg,
    Rpm,
}

impl Kind {
    /// Recognises a file by its first bytes.
    pub(crate) fn of(head: &[u8]) -> Result<Self> {
        match head {
            [0x7f, b'E', b'L', b'F', ..] => Ok(Self::Program),
            [0x1f, 0x8b, ..] => Ok(Self::Tarball),
            [0xed, 0xab, 0xee, 0xdb, ..] => Ok(Self::Package(Manager::Rpm)),
            _ if head.starts_with(b"!<arch>\ndebian") => Ok(Self::Package(Manager::Dpkg)),
            _ => Err(Error::Unfit("the file is not a Linux program, a .tar.gz, a .deb or an .rpm".to_owned())),
        }
    }

    /// Writes the program in `file` to `program`. No path from an archive is ever created.
    pub(crate) async fn unpack(self, file: &Path, program: &Path, max_bytes: u64) -> Result<()> {
        let script = match self {
            Self::Program => return tokio::fs::copy(file, program).await.map(drop).map_err(cannot("write", program)),
            Self::Tarball => r#"tar -xzO "$(tar -tz < "$1" | grep -m1 '/bin/skep$' || echo bin/skep)" < "$1""#,
            Self::Package(Manager::Dpkg) => r#"dpkg-deb --fsys-tarfile "$1" | tar -xO ./usr/bin/skep"#,
            Self::Package(Manager::Rpm) => r#"rpm2archive - < "$1" | tar -xzO ./usr/bin/skep"#,
        };
        let mut output = tokio::fs::File::create(program).await.map_err(cannot("write", program))?;
        let unpacked = tool::run(Command::new("sh").args(["-c", script, "sh"]).arg(file), &mut output, max_bytes).await;
        unpacked.map_err(|error| Error::Unfit(format!("cannot take the program out of the file: {error}")))
    }
}

/// Guesses from the host's files which kind of package has installed `program`: `deb`, `rpm`, or an empty text.
pub(crate) fn likely_kind(program: &Path) -> &'static str {
    match program == Path::new(PACKAGED_PROGRAM) {
        true if Path::new("/var/lib/dpkg/info/skep.list").exists() => "deb",
        true if Path::new("/var/lib/rpm").exists() => "rpm",
        true | false => "",
    }
}

impl Manager {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Dpkg => "dpkg",
            Self::Rpm => "rpm",
        }
    }

    /// Whether one of its packages has installed `program`.
    pub(crate) async fn owns(self, program: &Path) -> bool {
        let query = match self {
            Self::Dpkg => "--search",
            Self::Rpm => "-qf",
        };
        program == Path::new(PACKAGED_PROGRAM)
            && tool::text(Command::new(self.name()).arg(query).arg(program)).await.is_ok()
    }

    /// The command also installs a package whose version is the same or older.
    pub(crate) fn install(self, package: &Path) -> std::process::Command {
        let mut command = std::process::Command::new(self.name());
        match self {
            Self::Dpkg => command.arg("--install").env("DEBIAN_FRONTEND", "noninteractive"),
            // rpm 6 demands a signature in the package. A release has its signature in a file beside it.
            Self::Rpm => command.args(["--upgrade", "--force", "--nosignature"]),
        };
        command.arg(package);
        command
    }
}
