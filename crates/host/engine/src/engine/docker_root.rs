//! Redirects bind mounts of missing or empty paths below `/var/lib/docker` to skep's data root. Monitoring tools and
//! log collectors mount such paths to find the engine's volumes and logs.
//!
//! skep's data root has the same files as Docker's, at the same relative paths. If the host has nothing at the
//! requested path, the container gets the matching path in skep's data root. If the host has files there, usually from
//! a former dockerd, the container gets those files, because the user may want to copy or remove them.

use std::path::{Component, Path, PathBuf};

const DOCKER_ROOT: &str = "/var/lib/docker";

/// Path that a bind mount's source stands for.
pub(super) fn resolve(source: &str, data_root: &Path) -> PathBuf {
    own_path(Path::new(source), data_root, has_files).unwrap_or_else(|| source.into())
}

/// Returns a warning if the container gets another engine's files.
pub(super) fn warning(source: &str, data_root: &Path) -> Option<String> {
    let relative = below_docker_root(Path::new(source), data_root)?;
    has_files(Path::new(source)).then(|| {
        let own_path = data_root.join(relative);
        format!(
            "{source} has files of another Docker engine on this host. The files of this engine are in {}.",
            own_path.display()
        )
    })
}

fn own_path(source: &Path, data_root: &Path, has_files: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    let relative = below_docker_root(source, data_root)?;
    (!has_files(source)).then(|| data_root.join(relative))
}

fn below_docker_root<'a>(source: &'a Path, data_root: &Path) -> Option<&'a Path> {
    let relative = source.strip_prefix(DOCKER_ROOT).ok()?;
    let has_parent_dir = relative.components().any(|part| part == Component::ParentDir);
    (!has_parent_dir && data_root != Path::new(DOCKER_ROOT)).then_some(relative)
}

/// Returns whether there is something at `path`. Empty directories do not count, since packages and mounts leave them.
fn has_files(path: &Path) -> bool {
    match std::fs::read_dir(path) {
        Ok(mut entries) => entries.next().is_some(),
        Err(_) => path.exists(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_collectors_find_our_files_unless_docker_has_its_own() {
        let own_path = |source: &str, data_root: &str, there: bool| {
            own_path(Path::new(source), Path::new(data_root), |_| there).map(|path| path.display().to_string())
        };
        let found = |path: &str| Some(path.to_owned());
        assert_eq!(own_path("/var/lib/docker/volumes", "/var/lib/skep", false), found("/var/lib/skep/volumes"));
        assert_eq!(own_path("/var/lib/docker/containers/", "/data", false), found("/data/containers"));
        assert_eq!(own_path("/var/lib/docker/volumes", "/var/lib/skep", true), None);
        for source in ["/var/lib/dockerx", "/var/lib", "/srv", "/var/lib/docker/../x"] {
            assert_eq!(own_path(source, "/var/lib/skep", false), None, "{source}");
        }
        assert_eq!(own_path("/var/lib/docker/volumes", "/var/lib/docker", false), None);
    }
}
