//! Finds and runs the host's programs that replicated volumes need, such as `drbdsetup`.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::{Context, Error, Result};

/// These folders are searched after the daemon's `PATH`.
const USUAL_FOLDERS: &str = "/usr/local/sbin:/usr/sbin:/sbin:/usr/bin:/bin";

#[derive(Clone, Copy)]
pub(crate) struct Program {
    pub(crate) name: &'static str,
    pub(crate) package: &'static str,
}

pub(crate) const DRBDSETUP: Program = Program { name: "drbdsetup", package: "drbd-utils" };
pub(crate) const DRBDMETA: Program = Program { name: "drbdmeta", package: "drbd-utils" };
pub(crate) const MKFS: Program = Program { name: "mkfs.ext4", package: "e2fsprogs" };
pub(crate) const RESIZE2FS: Program = Program { name: "resize2fs", package: "e2fsprogs" };
pub(crate) const MODPROBE: Program = Program { name: "modprobe", package: "kmod" };
pub(crate) const MODINFO: Program = Program { name: "modinfo", package: "kmod" };
pub(crate) const MOUNT: Program = Program { name: "mount", package: "mount" };
pub(crate) const UMOUNT: Program = Program { name: "umount", package: "mount" };
pub(crate) const ALL: [Program; 8] = [DRBDSETUP, DRBDMETA, MKFS, RESIZE2FS, MODPROBE, MODINFO, MOUNT, UMOUNT];

pub(crate) fn folders() -> Vec<PathBuf> {
    let of_daemon = std::env::var_os("PATH").unwrap_or_default();
    let all = std::env::split_paths(&of_daemon).chain(std::env::split_paths(USUAL_FOLDERS));
    all.filter(|folder| folder.is_absolute()).collect()
}

impl Program {
    pub(crate) fn find(self) -> Option<PathBuf> {
        folders().into_iter().map(|folder| folder.join(self.name)).find(|path| path.is_file())
    }

    /// Returns its output. The error lacks the arguments, since one may be a secret.
    pub(crate) fn run(self, arguments: impl IntoIterator<Item: AsRef<OsStr>>, input: Stdio) -> Result<String> {
        let path = self.find().ok_or(Error::NoProgram { program: self.name, package: self.package })?;
        let mut command = Command::new(&path);
        command
            .args(arguments)
            .stdin(input)
            .env_clear()
            .env("PATH", std::env::join_paths(folders()).unwrap_or_default());
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().context("run", &path)?;
        // The input may be a lock, which a daemon that cannot end must not keep.
        drop(command);
        let ended = child.wait_with_output().context("run", &path)?;
        if ended.status.success() {
            return Ok(String::from_utf8_lossy(&ended.stdout).into_owned());
        }
        let complaint = Vec::from_iter(String::from_utf8_lossy(&ended.stderr).split_whitespace()).join(" ");
        Err(Error::Program { program: self.name, output: format!("{complaint} ({})", ended.status) })
    }
}

/// Runs programs one after another. Each holds a lock on this file as its input, so that the program of a daemon that
/// was killed ends before the next daemon's begins.
pub(crate) struct Queue(pub(crate) PathBuf);

impl Queue {
    pub(crate) fn await_turn(&self) -> Result<File> {
        let file = File::create(&self.0).context("create", &self.0)?;
        file.lock().context("lock", &self.0)?;
        Ok(file)
    }

    /// The arguments are the words, and then the paths.
    pub(crate) fn run(&self, program: Program, words: &str, paths: &[&Path]) -> Result<String> {
        let arguments = words.split_whitespace().map(OsStr::new).chain(paths.iter().map(|path| path.as_os_str()));
        program.run(arguments, self.await_turn()?.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_has_the_lock_as_its_input() {
        let folder = tempfile::tempdir().unwrap();
        let queue = Queue(folder.path().join("lock"));
        let input = queue.run(Program { name: "cat", package: "coreutils" }, "/proc/self/fdinfo/0", &[]).unwrap();
        assert!(input.contains("FLOCK"), "{input}");
    }
}
