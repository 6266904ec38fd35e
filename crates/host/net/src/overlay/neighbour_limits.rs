//! Limits of the kernel's neighbour (ARP) tables.
//!
//! All namespaces of a host share one table for each IP version, with 1,024 learned entries by default. A container
//! needs an entry for each peer that it talks to, so a few hundred containers fill the table, and packets to further
//! peers are dropped. The limits here are those that Docker sets for overlays.

use std::path::Path;

use crate::link::Namespace;

const LIMITS: [(&str, u32); 3] = [("gc_thresh1", 8192), ("gc_thresh2", 49_152), ("gc_thresh3", 65_536)];

/// Raises the limits that are lower. Only the machine's first namespace has them; elsewhere this does nothing.
pub(crate) fn raise_neighbour_limits(host: &Namespace) {
    let _ = host.run(|| raise_in(Path::new("/proc/sys/net")));
}

fn raise_in(settings: &Path) {
    for version in ["ipv4", "ipv6"] {
        for (name, wanted) in LIMITS {
            let path = settings.join(version).join("neigh/default").join(name);
            let present = std::fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<u32>().ok());
            if present.is_some_and(|present| present < wanted)
                && let Err(error) = std::fs::write(&path, wanted.to_string())
            {
                tracing::warn!(%error, path = %path.display(), wanted, "could not raise a limit of the neighbour table");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_raised_and_never_lowered() {
        let settings = std::env::temp_dir().join(format!("skep-neighbours-{}", std::process::id()));
        let folder = settings.join("ipv4/neigh/default");
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("gc_thresh1"), "128\n").unwrap();
        std::fs::write(folder.join("gc_thresh3"), "100000\n").unwrap();
        raise_in(&settings);
        let limits = LIMITS.map(|(name, _)| std::fs::read_to_string(folder.join(name)).unwrap_or_default());
        std::fs::remove_dir_all(&settings).unwrap();
        assert_eq!(limits, ["8192", "", "100000\n"]);
    }
}
