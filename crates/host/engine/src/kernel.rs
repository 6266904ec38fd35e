//! Checks of the host's kernel, such as whether it is new enough to run containers. They change nothing on the host.

use crate::error::{EngineError, Result};

/// First version with mount_setattr(2), with which the runtime library makes every mount of a container.
const MINIMUM: (u32, u32) = (5, 12);

/// Returns an error if the host's kernel cannot run containers.
pub fn check() -> Result<()> {
    let release = nix::sys::utsname::uname().map(|u| u.release().to_string_lossy().into_owned()).unwrap_or_default();
    match obstacle(&release, crate::sys::mount::has_mount_setattr()) {
        Some(text) => Err(EngineError::Unavailable(text)),
        None => Ok(()),
    }
}

/// Tries to create a time namespace. The kernel may lack them, and a sysctl or the runtime around this daemon may
/// forbid them.
pub(crate) fn has_time_namespaces() -> bool {
    let flags = nix::sched::CloneFlags::from_bits_retain(libc::CLONE_NEWTIME);
    skep_os::on_own_thread("time-probe", || nix::sched::unshare(flags).is_ok()).unwrap_or(false)
}

/// Returns the folders in `/sys` that count how often each processor was throttled. Virtual machines have none.
pub(crate) fn thermal_counters() -> Vec<String> {
    let processors = std::fs::read_dir("/sys/devices/system/cpu").into_iter().flatten().flatten();
    let folders = processors.map(|entry| entry.path().join("thermal_throttle")).filter(|folder| folder.exists());
    folders.map(|folder| folder.to_string_lossy().into_owned()).collect()
}

/// Depends on the system call, because vendors add calls to kernels without changing the version.
fn obstacle(release: &str, has_mount_setattr: bool) -> Option<String> {
    let (major, minor) = MINIMUM;
    let mut numbers = release.split(['.', '-']).map_while(|part| part.parse().ok());
    let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    match has_mount_setattr {
        true => None,
        false if version < MINIMUM => {
            Some(format!("this host runs Linux {release}, but containers need Linux {major}.{minor} or newer"))
        }
        false => Some(format!(
            "containers need the system call mount_setattr, which Linux {release} has but this daemon may not use: is it \
             under a seccomp filter?"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_kernel_is_reported_with_the_required_version() {
        assert_eq!(obstacle("6.1.0-18-amd64", true), None);
        assert_eq!(obstacle("5.10.0-28-amd64", true), None, "a vendor may have added the call");
        let old = "this host runs Linux 5.10.0-28-amd64, but containers need Linux 5.12 or newer";
        assert_eq!(obstacle("5.10.0-28-amd64", false).unwrap(), old);
        assert!(obstacle("6.1.0-18-amd64", false).unwrap().contains("seccomp"));
        check().unwrap();
    }
}
