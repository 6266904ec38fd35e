//! Last step inside the container: sets rlimits, seccomp filter and capabilities, then calls `execve`. Reports errors
//! through a pipe.
//!
//! libcontainer, the runtime library, calls this code with all capabilities, because skep's runtime spec does not
//! restrict them. So the seccomp filter can be loaded without `no_new_privileges`, even for a user other than root.
//! This code then reduces the capabilities to those that Docker would give the process.
//!
//! The process is a clone of a single-threaded helper process. So this code may allocate memory, but has no access to
//! the daemon's state.

use std::collections::{BTreeSet, HashMap};
use std::ffi::{CStr, CString};
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use caps::{CapSet, Capability, CapsHashSet};
use libcontainer::workload::{Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError};
use oci_spec::runtime::Spec;
use serde::{Deserialize, Serialize};

use super::protocol::Security;
use crate::sys;

/// Reason why a process could not execute the command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExecFailure {
    /// In runc's words: `exec: "x": executable file not found in $PATH`.
    pub(crate) message: String,
    pub(crate) exit_code: i32,
}

impl ExecFailure {
    fn new(exit_code: i32, message: String) -> Self {
        Self { message, exit_code }
    }
}

#[derive(Clone)]
pub(crate) struct SkepExecutor {
    /// The daemon deletes this file to call off all launches in the container (`engine/devices.rs`).
    pub(crate) spec_file: Arc<OwnedFd>,
    pub(crate) security: Security,
    pub(crate) user_namespace: Option<Arc<OwnedFd>>,
    /// Compiled filter; empty means none.
    pub(crate) filter: Arc<Vec<u8>>,
    /// Contents of [`Launch::more_variables`](super::protocol::Launch::more_variables).
    pub(crate) more_variables: Arc<String>,
    /// Closed by `execve`: its end of file means that the command runs.
    pub(crate) report: Arc<std::fs::File>,
}

impl Executor for SkepExecutor {
    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        let failure = self.become_command(spec);
        if let Ok(text) = serde_json::to_vec(&failure) {
            let _ = (&*self.report).write_all(&text);
        }
        // libcontainer's own error path would print the error and exit with 255.
        sys::process::exit_now(failure.exit_code)
    }

    fn validate(&self, _spec: &Spec) -> Result<(), ExecutorValidationError> {
        Ok(())
    }

    fn setup_envs(&self, _envs: HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        Ok(())
    }
}

impl SkepExecutor {
    /// Returns only after a failure.
    fn become_command(&self, spec: &Spec) -> ExecFailure {
        match self.prepare(spec) {
            Ok((path, args, env)) => {
                let errno = match nix::unistd::execve(&path, &args, &with_more(&env, &self.more_variables)) {
                    Ok(never) => match never {},
                    Err(errno) => errno,
                };
                let shown = path.to_string_lossy();
                let code = if errno == nix::errno::Errno::ENOENT { 127 } else { 126 };
                let hint = if code == 127 { crate::init::missing_interpreter(&shown) } else { String::new() };
                ExecFailure::new(code, format!("exec {shown}: {}{hint}", describe(errno)))
            }
            Err(failure) => failure,
        }
    }

    fn prepare(&self, spec: &Spec) -> Result<(CString, Vec<CString>, Vec<CString>), ExecFailure> {
        let failed = |what: &str, why: &dyn std::fmt::Display| ExecFailure::new(128, format!("{what}: {why}"));
        if rustix::fs::fstat(&*self.spec_file).map_err(|e| failed("spec", &e))?.st_nlink == 0 {
            return Err(ExecFailure::new(128, "the container has been killed".to_owned()));
        }
        let process = spec.process().as_ref().ok_or_else(|| failed("spec", &"no process"))?;
        let empty = Vec::new();
        let args = process.args().as_ref().unwrap_or(&empty);
        let env = process.env().as_ref().unwrap_or(&empty);
        super::moves::perform(&self.security.moved, self.security.root_id)
            .map_err(|(target, e)| failed(&format!("error mounting {target}"), &e))?;
        if let Some(wanted) = &self.security.working_dir {
            super::working_dir::enter(wanted).map_err(|e| {
                let errno = nix::errno::Errno::from_raw(e.raw_os_error().unwrap_or(libc::EIO));
                failed(&format!("error creating the working directory {}", wanted.path.display()), &describe(errno))
            })?;
        }
        let command = args.first().ok_or_else(|| failed("spec", &"no command"))?;
        let path = look_up(command, env)?;
        let c_string = |text: &str| CString::new(text).map_err(|e| failed("argument", &e));
        let args = args.iter().map(|a| c_string(a)).collect::<Result<Vec<_>, _>>()?;
        let env = env.iter().map(|e| c_string(e)).collect::<Result<Vec<_>, _>>()?;
        let path = CString::new(path.as_os_str().as_bytes()).map_err(|e| failed("path", &e))?;

        for (path, word) in &self.security.propagation {
            let flags = crate::volume::propagation(word).ok_or_else(|| failed("mount propagation", word))?;
            rustix::mount::mount_change(path, flags)
                .map_err(|e| failed(&format!("error setting the propagation of {path}"), &e))?;
        }
        for (folder, owner) in &self.security.owners {
            // It fails only in a read-only tmpfs, where the owner does not matter.
            let _ = std::os::unix::fs::lchown(folder, Some(*owner), Some(*owner));
        }
        for folder in &self.security.sealed {
            seal(Path::new(folder)).map_err(|e| failed(&format!("error making {folder} read-only"), &e))?;
        }
        // This opens a file, so it comes before the limits.
        replace_hosts_null().map_err(|e| failed("error replacing /dev/null", &e))?;
        for limit in &self.security.rlimits {
            sys::process::set_rlimit(limit.resource, limit.soft, limit.hard)
                .map_err(|e| failed("error setting rlimit", &e))?;
        }
        // libcontainer ignores the size, and some programs ask for it only once, at their start.
        if let Some(size) = process.console_size() {
            let side = |length: u64| u16::try_from(length).unwrap_or(u16::MAX);
            crate::container::resize(std::io::stdin(), side(size.height()), side(size.width()))
                .map_err(|e| failed("error setting the size of the terminal", &e))?;
        }

        own_stdio(process.user().uid());
        if let Some(namespace) = &self.user_namespace {
            nix::sched::setns(namespace, nix::sched::CloneFlags::CLONE_NEWUSER)
                .map_err(|e| failed("error entering the user namespace", &e))?;
        }
        sys::process::reset_signals();
        // In runc's order. Without no_new_privs, loading a filter needs CAP_SYS_ADMIN, so it comes before the
        // capabilities are dropped. Otherwise it comes last.
        if !self.filter.is_empty() && !self.security.no_new_privileges {
            sys::seccomp::load(&self.filter).map_err(|e| failed("error loading seccomp filter", &e))?;
        }
        drop_capabilities(self.security.capabilities).map_err(|e| failed("error setting capabilities", &e))?;
        if self.security.no_new_privileges {
            rustix::thread::set_no_new_privs(true).map_err(|e| failed("error setting no_new_privs", &e))?;
            if !self.filter.is_empty() {
                sys::seccomp::load(&self.filter).map_err(|e| failed("error loading seccomp filter", &e))?;
            }
        }
        Ok((path, args, env))
    }
}

/// Returns `env`, and those of `more` whose names it lacks.
fn with_more<'a>(env: &'a [CString], more: &'a str) -> Vec<&'a CStr> {
    let names = BTreeSet::from_iter(env.iter().filter_map(|line| Some(line.to_str().ok()?.split_once('=')?.0)));
    let is_new = |line: &&str| line.split_once('=').is_some_and(|(name, _)| !names.contains(name));
    let more = more.split_inclusive('\0').filter(is_new);
    let more = more.filter_map(|line| CStr::from_bytes_with_nul(line.as_bytes()).ok());
    env.iter().map(CString::as_c_str).chain(more).collect()
}

/// Replaces streams that are the host's `/dev/null`, whose owner and mode the process could change through them.
fn replace_hosts_null() -> std::io::Result<()> {
    use rustix::fs::{MemfdFlags, Mode, OFlags};
    let is_null = |fd: BorrowedFd<'_>| {
        rustix::fs::fstat(fd)
            .is_ok_and(|stat| stat.st_mode & libc::S_IFMT == libc::S_IFCHR && stat.st_rdev == rustix::fs::makedev(1, 3))
    };
    // The container may have put anything in the place of its own.
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let own = rustix::fs::open("/dev/null", flags, Mode::empty()).ok().filter(|file| is_null(file.as_fd()));
    let null = own.map_or_else(|| rustix::fs::memfd_create("null", MemfdFlags::CLOEXEC), Ok)?;
    rustix::io::ioctl_fionbio(&null, false)?;
    if is_null(std::io::stdin().as_fd()) {
        nix::unistd::dup2_stdin(&null)?;
    }
    if is_null(std::io::stdout().as_fd()) {
        nix::unistd::dup2_stdout(&null)?;
    }
    if is_null(std::io::stderr().as_fd()) {
        nix::unistd::dup2_stderr(&null)?;
    }
    Ok(())
}

/// Gives the pipes or the terminal to the process's user, as runc does. Only their owner can open `/dev/stdout`, to
/// which many images log.
fn own_stdio(uid: u32) {
    for fd in [std::io::stdin().as_fd(), std::io::stdout().as_fd(), std::io::stderr().as_fd()] {
        let is_pipe = || rustix::fs::fstat(fd).is_ok_and(|stat| stat.st_mode & libc::S_IFMT == libc::S_IFIFO);
        if uid != 0 && (is_pipe() || rustix::termios::isatty(fd)) {
            // The streams themselves work without it.
            let _ = std::os::unix::fs::fchown(fd, Some(uid), None);
        }
    }
}

/// Binds every file below a directory over itself, read-only. libcontainer checks every path carefully and needs some
/// fifty system calls per bind. That is not necessary here: no command has run yet, and the engine has created the
/// directory.
fn seal(folder: &Path) -> std::io::Result<()> {
    use rustix::mount::{MountFlags, mount_bind, mount_remount};
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            seal(&path)?;
        } else {
            mount_bind(&path, &path)?;
            let flags = MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV;
            mount_remount(&path, MountFlags::BIND | flags, c"")?;
        }
    }
    Ok(())
}

fn drop_capabilities(keep: u64) -> Result<(), caps::errors::CapsError> {
    let kept: CapsHashSet = caps::all().into_iter().filter(|c| keep & c.bitmask() != 0).collect();
    for capability in bounding_now()? {
        if !kept.contains(&capability) {
            caps::drop(None, CapSet::Bounding, capability)?;
        }
    }
    let _ = caps::clear(None, CapSet::Ambient);
    // Capabilities that the host itself lacks cannot be given.
    let permitted = caps::read(None, CapSet::Permitted)?;
    let kept: CapsHashSet = kept.intersection(&permitted).copied().collect();
    caps::clear(None, CapSet::Inheritable)?;
    caps::set(None, CapSet::Effective, &kept)?;
    caps::set(None, CapSet::Permitted, &kept)
}

fn bounding_now() -> Result<Vec<Capability>, caps::errors::CapsError> {
    Ok(caps::read(None, CapSet::Bounding)?.into_iter().collect())
}

/// Same as Go's `exec.LookPath` with the container's own PATH. Errors have runc's texts.
fn look_up(command: &str, env: &[String]) -> Result<PathBuf, ExecFailure> {
    if command.contains('/') {
        return match runnable(Path::new(command)) {
            Ok(()) => Ok(PathBuf::from(command)),
            Err(nix::errno::Errno::ENOENT) => {
                Err(ExecFailure::new(127, format!("exec: {command:?}: stat {command}: no such file or directory")))
            }
            Err(errno) => Err(ExecFailure::new(126, format!("exec: {command:?}: {}", describe(errno)))),
        };
    }
    let path = env.iter().rev().find_map(|e| e.strip_prefix("PATH=")).unwrap_or("");
    let mut denied = None;
    for directory in path.split(':') {
        let candidate = Path::new(if directory.is_empty() { "." } else { directory }).join(command);
        match runnable(&candidate) {
            Ok(()) => return Ok(candidate),
            Err(errno) if errno == nix::errno::Errno::EACCES => denied = Some(errno),
            Err(_) => {}
        }
    }
    match denied {
        Some(errno) => Err(ExecFailure::new(126, format!("exec: {command:?}: {}", describe(errno)))),
        None => Err(ExecFailure::new(127, format!("exec: {command:?}: executable file not found in $PATH"))),
    }
}

/// Any execute bit is enough here; the kernel decides whether this process may use it.
fn runnable(path: &Path) -> Result<(), nix::errno::Errno> {
    use nix::errno::Errno;
    let metadata = path.metadata().map_err(|e| Errno::from_raw(e.raw_os_error().unwrap_or(libc::EIO)))?;
    if metadata.is_dir() {
        return Err(Errno::EISDIR);
    }
    if metadata.permissions().mode() & 0o111 == 0 {
        return Err(Errno::EACCES);
    }
    Ok(())
}

/// Formats an errno as Go does.
pub(super) fn describe(errno: nix::errno::Errno) -> String {
    let text = errno.desc();
    let mut chars = text.chars();
    chars.next().map(|c| c.to_lowercase().collect::<String>() + chars.as_str()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_runcs_texts() {
        let env = ["PATH=/usr/bin:/bin".to_owned()];
        assert_eq!(look_up("sh", &env).unwrap().file_name().unwrap(), "sh");
        let missing = look_up("nope", &env).unwrap_err();
        assert_eq!(
            (missing.exit_code, missing.message.as_str()),
            (127, "exec: \"nope\": executable file not found in $PATH")
        );
        let missing = look_up("/nope", &env).unwrap_err();
        assert_eq!(missing.message, "exec: \"/nope\": stat /nope: no such file or directory");
        assert_eq!(look_up("/etc", &env).unwrap_err(), ExecFailure::new(126, "exec: \"/etc\": is a directory".into()));
        assert_eq!(
            look_up("/etc/passwd", &env).unwrap_err(),
            ExecFailure::new(126, "exec: \"/etc/passwd\": permission denied".into())
        );
    }
}
