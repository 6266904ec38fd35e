//! Checks whether this host has the programs and the DRBD kernel module that replicated volumes need, without loading
//! the module.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Stdio;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

use crate::programs::{self, MODINFO};

fn kernel_release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// Returns the rest of a sentence that begins with the host's name, if it lacks a program or the module.
pub fn lacking_software() -> Option<String> {
    let missing = Vec::from_iter(programs::ALL.into_iter().filter(|program| program.find().is_none()));
    if let Some(first) = missing.first() {
        let mut packages = Vec::from_iter(missing.iter().map(|program| program.package));
        packages.dedup();
        let noun = if packages.len() == 1 { "package" } else { "packages" };
        return Some(format!("lacks the program {}; install the {noun} {} there", first.name, packages.join(" and ")));
    }
    let loaded = std::fs::read_to_string("/sys/module/drbd/version").ok();
    let version = loaded.or_else(|| MODINFO.run(["-F", "version", "drbd"], Stdio::null()).ok());
    lacking_module(version.as_deref().map(str::trim), &kernel_release())
}

fn lacking_module(version: Option<&str>, release: &str) -> Option<String> {
    match version {
        Some(version) if version.starts_with("8.4.") => None,
        Some(version) => Some(format!(
            "has DRBD {version}, and skep needs 8.4; unload that module, and remove its package, such as drbd-dkms"
        )),
        None => Some(format!(
            "lacks the kernel's module drbd; install the package linux-modules-extra-{release} where it exists, as \
             up to Ubuntu 25.04, or else a kernel that has the module: a cloud kernel often has not"
        )),
    }
}

/// DRBD works only in the host's first network namespace, which alone has this setting.
pub fn is_in_first_network() -> bool {
    Path::new("/proc/sys/net/core/netdev_max_backlog").exists()
}

/// Returns a file that becomes readable when a program or a module is installed or removed.
pub fn watch_software() -> std::io::Result<OwnedFd> {
    let watcher = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    let modules = Path::new("/lib/modules");
    let folders = programs::folders().into_iter().chain([modules.to_owned(), modules.join(kernel_release())]);
    for folder in folders.filter(|folder| folder.is_dir()) {
        inotify::add_watch(&watcher, folder, WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE)?;
    }
    Ok(watcher)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_version_8_4_of_the_module_will_do() {
        assert_eq!(lacking_module(Some("8.4.11"), "6.8.0"), None);
        assert!(lacking_module(Some("9.2.12"), "6.8.0").unwrap().starts_with("has DRBD 9.2.12"));
        assert!(lacking_module(None, "6.8.0").unwrap().contains("linux-modules-extra-6.8.0"));
    }
}
