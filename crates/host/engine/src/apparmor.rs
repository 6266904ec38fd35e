//! Chooses and loads the AppArmor profile of a container.
//!
//! AppArmor attaches profiles to programs by path. So without a profile of its own, a program in a container would get
//! the profile of the host's program with the same path.
//!
//! All calls block.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use skep_os::locked;

use crate::error::{EngineError, Result};

pub const DEFAULT_PROFILE: &str = "skep-default";
const LOADED_PROFILES: &str = "/sys/kernel/security/apparmor/profiles";
const PARSERS: [&str; 2] = ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Support {
    /// The kernel has no AppArmor, or the daemon runs in a container and may not manage it.
    #[default]
    Absent,
    LacksParser,
    Ready,
}

pub fn support() -> Support {
    if skep_os::machine::is_in_user_namespace() {
        return Support::Absent;
    }
    if std::fs::File::open(LOADED_PROFILES).is_err() || Path::new("/.dockerenv").exists() {
        Support::Absent
    } else if parser().is_none() {
        Support::LacksParser
    } else {
        Support::Ready
    }
}

fn parser() -> Option<&'static str> {
    PARSERS.into_iter().find(|path| Path::new(path).exists())
}

/// Returns the profile for a container that has `asked` for one in its options. It is empty for none.
pub(crate) fn profile(asked: Option<&str>, is_privileged: bool) -> Result<String> {
    let name = match asked {
        Some("unconfined") => "",
        None if is_privileged => "",
        None | Some("" | "docker-default" | DEFAULT_PROFILE) if support() != Support::Ready => "",
        None | Some("" | "docker-default" | DEFAULT_PROFILE) => {
            load_default()?;
            DEFAULT_PROFILE
        }
        Some(name) if is_loaded(name) => name,
        Some(name) => {
            let advice =
                if support() == Support::Absent { "it has no AppArmor" } else { "load it with apparmor_parser" };
            return Err(EngineError::Invalid(format!("this host lacks the AppArmor profile {name}: {advice}")));
        }
    };
    Ok(name.to_owned())
}

fn is_loaded(name: &str) -> bool {
    let list = std::fs::read_to_string(LOADED_PROFILES).unwrap_or_default();
    list.lines().any(|line| line.rsplit_once(" (").is_some_and(|(own, _)| own == name))
}

/// Each daemon loads its own version once, and again if somebody has removed it.
fn load_default() -> Result<()> {
    static WAS_LOADED: Mutex<bool> = Mutex::new(false);
    let mut was_loaded = locked(&WAS_LOADED);
    if !*was_loaded || !is_loaded(DEFAULT_PROFILE) {
        run_parser().map_err(|error| {
            EngineError::Unavailable(format!(
                "cannot load the AppArmor profile {DEFAULT_PROFILE}: {error}. The security option apparmor=unconfined \
                 does without it"
            ))
        })?;
        *was_loaded = true;
    }
    Ok(())
}

fn run_parser() -> std::io::Result<()> {
    let mut command = Command::new(parser().unwrap_or_default());
    let mut child = command.args(["--replace", "--skip-cache"]).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let written = child.stdin.take().map_or(Ok(()), |mut input| input.write_all(include_bytes!("apparmor.profile")));
    let output = child.wait_with_output()?;
    if output.status.success() {
        written
    } else {
        Err(std::io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))
    }
}
