//! Reads details of this host for `GET /info`, such as its kernel version, operating system and cgroup version.

use std::path::Path;

pub(crate) struct Facts {
    pub(crate) kernel: String,
    pub(crate) machine: String,
    pub(crate) operating_system: String,
    pub(crate) os_version: String,
    pub(crate) cpus: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) open_files: usize,
    /// `1` or `2`.
    pub(crate) cgroup_version: String,
    pub(crate) forwarding: bool,
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

pub(crate) fn facts() -> Facts {
    let release = read("/etc/os-release");
    let field = |name: &str| {
        let line = release.lines().find_map(|l| l.strip_prefix(name)?.strip_prefix('='));
        line.unwrap_or_default().trim_matches('"').to_owned()
    };
    let v2 = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    Facts {
        kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
        machine: skep_os::machine::architecture().to_owned(),
        operating_system: Some(field("PRETTY_NAME")).filter(|n| !n.is_empty()).unwrap_or_else(|| "Linux".into()),
        os_version: field("VERSION_ID"),
        cpus: std::thread::available_parallelism().map_or(1, usize::from),
        memory_bytes: skep_os::memory::total_bytes(),
        open_files: std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count),
        cgroup_version: if v2 { "2" } else { "1" }.into(),
        forwarding: read("/proc/sys/net/ipv4/ip_forward").trim() == "1",
    }
}
