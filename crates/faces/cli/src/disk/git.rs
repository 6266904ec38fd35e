//! Asks git which of a project's files are tracked and which are ignored. A deploy uses the answer to distinguish the
//! user's source files from an application's data.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use skep_compose::{Tracking, path};
use skep_model::containers::shipped::is_in_any;

use crate::system;

pub(super) struct Checkout {
    /// Real path of the working tree.
    root: String,
    /// Files and submodules.
    tracked: BTreeSet<String>,
    /// Files and whole folders.
    ignored: BTreeSet<String>,
}

pub(super) fn git(folder: &str, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // The setting could name a program to run.
    command
        .arg("-C")
        .arg(system::to_native(folder))
        .args(["-c", "core.fsmonitor=", "--no-optional-locks"])
        .args(arguments)
        .stdin(Stdio::null());
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Checkout {
    /// Returns `None` without git, and for a folder outside a repository.
    pub(super) fn of(folder: &str) -> Option<Self> {
        let root = system::to_slashes(git(folder, &["rev-parse", "--show-toplevel"])?.trim_end_matches('\n'));
        let list = |options: &[&str]| {
            let listed = git(&root, &[&["ls-files", "-z"], options].concat())?;
            Some(listed.split_terminator('\0').map(|path| path.trim_end_matches('/').to_owned()).collect())
        };
        let tracked = list(&[])?;
        let ignored = list(&["--others", "--ignored", "--exclude-standard", "--directory"])?;
        Some(Self { root, tracked, ignored })
    }

    pub(super) fn tracking(&self, real: &str) -> Option<Tracking> {
        let relative = path::inside(&self.root, real)?;
        Some(if is_in_any(relative, &self.tracked) {
            Tracking::Tracked
        } else if is_in_any(relative, &self.ignored) {
            Tracking::Ignored
        } else {
            Tracking::Untracked
        })
    }
}
