//! Checks the new skep binary of an upgrade before anything is replaced.

use std::path::Path;

use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use crate::error::{Error, Result, cannot};
use crate::files::RUNNING;
use crate::tool;

/// The output of `skep build-info`. Other releases read it, so fields may only be added.
#[derive(Clone, Serialize, Deserialize)]
pub struct Build {
    pub version: String,
    /// Newest state format that the program reads.
    pub state_format: u8,
}

/// Returns a file's first bytes, up to the end of ELF's `e_machine`.
pub(crate) async fn head(path: &Path) -> Result<Vec<u8>> {
    let mut head = Vec::new();
    let file = tokio::fs::File::open(path).await.map_err(cannot("read", path))?;
    file.take(20).read_to_end(&mut head).await.map_err(cannot("read", path))?;
    Ok(head)
}

fn architecture(head: &[u8]) -> Result<String> {
    let &[0x7f, b'E', b'L', b'F', .., low, high] = head else {
        return Err(Error::Unfit("bin/skep in the file is not a Linux program".to_owned()));
    };
    Ok(match u16::from_le_bytes([low, high]) {
        62 => "x86_64".to_owned(),
        183 => "aarch64".to_owned(),
        other => format!("ELF machine {other}"),
    })
}

pub(crate) async fn program(path: &Path, state_format: u8) -> Result<Build> {
    // An emulator may be registered for other architectures, so running the program would not show this.
    let offered = architecture(&head(path).await?)?;
    let own = architecture(&head(Path::new(RUNNING)).await?)?;
    if offered != own {
        return Err(Error::Unfit(format!(
            "the program is for {offered}, and this host is {own}: choose the hosts for each file with --node"
        )));
    }
    let build = describe(path).await.map_err(|error| {
        Error::Unfit(format!("the program does not run here, or is not skep 0.2.0 or later: {error}"))
    })?;
    if build.state_format < state_format {
        return Err(Error::Unfit(format!(
            "skep {} reads state format {}, and the swarm has format {state_format}: going back needs a backup",
            build.version, build.state_format
        )));
    }
    let validated = tool::text(&mut validation(path)).await;
    validated.map_err(|error| Error::Unfit(format!("the program refuses this daemon's configuration: {error}")))?;
    Ok(build)
}

fn validation(path: &Path) -> Command {
    let mut arguments = std::env::args_os();
    let mut command = Command::new(path);
    command.arg0(arguments.next().unwrap_or_default()).args(arguments).arg("--validate");
    command
}

async fn describe(path: &Path) -> std::io::Result<Build> {
    let answer = tool::text(Command::new(path).arg("build-info")).await?;
    serde_json::from_str(&answer).map_err(|_| std::io::Error::other("it does not report its version"))
}
