//! Checks after every test that the test's cluster (its *lab*) has left nothing behind on this machine.

use std::path::{Path, PathBuf};

fn list(folder: &str) -> Vec<PathBuf> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

/// Indexes of the lab's switch and its ports. The next lab may get the same names, but never the same indexes.
pub(crate) fn links(host_address: &str) -> Vec<String> {
    let switch = format!("/sys/class/net/skeplab{}", host_address.split('.').nth(2).unwrap_or_default());
    let ports = list(&format!("{switch}/brif")).into_iter().map(|port| port.join(".."));
    ports.chain([switch.into()]).map(|link| read(&link.join("ifindex"))).filter(|index| !index.is_empty()).collect()
}

/// Returns the lab's namespaces, links, cgroups, processes, loop devices and mounts that still exist.
pub(crate) fn of(lab: &str, links: &[String]) -> Vec<String> {
    let folder = format!("skep-lab/{lab}/");
    let namespaces =
        list("/run/netns").into_iter().filter(|path| path.to_string_lossy().contains(&format!("skep-{lab}-")));
    let links = list("/sys/class/net").into_iter().filter(|link| links.contains(&read(&link.join("ifindex"))));
    let hierarchies = list("/sys/fs/cgroup").into_iter().chain(["/sys/fs/cgroup".into()]);
    let cgroups = hierarchies.map(|root| root.join(&folder)).filter(|group| group.exists());
    let processes = list("/proc").into_iter().filter(|process| {
        read(&process.join("cgroup")).contains(&folder)
            || read(&process.join("cmdline")).contains(&format!("--data-root\0/var/lib/{folder}"))
    });
    let disks = list("/sys/block").into_iter().filter(|disk| read(&disk.join("loop/backing_file")).contains(&folder));
    let paths = namespaces.chain(links).chain(cgroups).chain(processes).chain(disks);
    paths
        .map(|path| path.display().to_string())
        .chain(read(Path::new("/proc/mounts")).lines().filter(|line| line.contains(&folder)).map(str::to_owned))
        .collect()
}
