//! Reads the label that leaves paths of a service's volumes out of their backups.

use std::collections::BTreeSet;

use crate::data::volume::database::Database;
use crate::data::volume::mounts::{HomedMount, host_path, is_within};
use crate::error::{Invalid, invalid};
use crate::path::clean;
use crate::services::service::ServiceSpec;
use crate::services::task::{ContainerSpec, Mount};

pub const EXCLUDE_LABEL: &str = "skep.backup.exclude";
const MAX_LABEL_BYTES: usize = 4096;

/// The paths in the container that the label names.
fn paths(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let text = spec.labels.get(EXCLUDE_LABEL).map_or("", String::as_str);
    text.split(',').map(str::trim).filter(|path| !path.is_empty())
}

/// Returns the innermost mount that has a clean path, and the rest of that path.
fn locate<'a>(container: &'a ContainerSpec, path: &'a str) -> Option<(&'a Mount, &'a str)> {
    let around = container.mounts.iter().filter(|mount| is_within(path, &clean(&mount.target)));
    let mount = around.max_by_key(|mount| clean(&mount.target).len())?;
    Some((mount, &path[clean(&mount.target).len()..]))
}

/// Returns the excluded paths from the root of this volume. An empty path stands for the whole volume.
pub(super) fn of_mount(spec: &ServiceSpec, volume: &HomedMount) -> BTreeSet<String> {
    let from_root = |path: &str| {
        let path = clean(path);
        let (mount, rest) = locate(&spec.task.container, &path)?;
        let start = match &volume.folder {
            Some(folder) => {
                let on_host = Some(clean(host_path(mount)?)).filter(|on_host| is_within(on_host, folder))?;
                on_host[folder.len()..].to_owned()
            }
            None if mount.target == volume.target => {
                mount.volume.as_ref().map(|options| options.subpath.clone()).unwrap_or_default()
            }
            None => return None,
        };
        Some(clean(&format!("/{start}/{rest}")).trim_start_matches('/').to_owned())
    };
    paths(spec).filter_map(from_root).collect()
}

pub(super) fn check(spec: &ServiceSpec) -> Result<(), Invalid> {
    if spec.labels.get(EXCLUDE_LABEL).is_some_and(|text| text.len() > MAX_LABEL_BYTES) {
        return invalid(format!("label {EXCLUDE_LABEL}: it may have at most {MAX_LABEL_BYTES} bytes"));
    }
    let container = &spec.task.container;
    let of_database = Database::of(container).filter(|it| !it.is_in_memory()).and_then(Database::data_mount);
    for path in paths(spec) {
        let problem = match locate(container, &clean(path)) {
            _ if path.contains(['*', '?']) => "is a pattern; name each file or folder",
            Some((mount, _)) if of_database.is_some_and(|index| container.mounts[index] == *mount) => {
                "is among the files of a database, which needs them all"
            }
            Some((mount, _)) if path.starts_with('/') && !mount.read_only => continue,
            Some(_) | None => "is in no mount that the service writes to; give its path in the container, from `/`",
        };
        return invalid(format!("label {EXCLUDE_LABEL}: {path:.200} {problem}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceId;
    use crate::data::volume::mounts::of_slot;
    use crate::services::service::Service;
    use crate::services::task::{MountKind, VolumeOptions};

    fn service(label: &str) -> ServiceSpec {
        let volume = |source: &str, target: &str, subpath: &str| Mount {
            source: source.to_owned(),
            target: target.to_owned(),
            volume: Some(VolumeOptions { subpath: subpath.to_owned(), ..VolumeOptions::default() }),
            ..Mount::default()
        };
        let mut spec =
            ServiceSpec { labels: [(EXCLUDE_LABEL.to_owned(), label.to_owned())].into(), ..ServiceSpec::default() };
        spec.task.container.mounts = vec![volume("data", "/data", ""), volume("inner", "/data/inner", "sub")];
        spec
    }

    #[test]
    fn a_path_of_the_container_becomes_one_of_its_innermost_volume() {
        let spec = service("/data/cache/, /data/inner/a b,/data/innermost");
        let mounts = of_slot(&Service::new(ServiceId::from_bits(0), spec.clone()), 1);
        let excluded = Vec::from_iter(mounts.iter().map(|mount| Vec::from_iter(of_mount(&spec, mount)).join(",")));
        assert_eq!(excluded, ["cache,innermost", "sub/a b"]);
    }

    #[test]
    fn a_path_in_a_folder_of_the_host_counts_from_that_folder() {
        let mut spec = service("/media/thumbs");
        let bind = Mount { kind: MountKind::Bind, source: "/mnt/films/new".into(), ..Mount::default() };
        spec.task.container.mounts.push(Mount { target: "/media".into(), ..bind });
        let of_folder = |folder| Vec::from_iter(of_mount(&spec, &HomedMount::marker("marker".to_owned(), folder)));
        assert_eq!(of_folder("/mnt/films"), ["new/thumbs"]);
        assert_eq!(of_folder("/mnt/film"), [""; 0]);
    }

    #[test]
    fn a_path_that_would_leave_nothing_out_or_break_a_database_is_refused() {
        assert_eq!(check(&service("/data/cache")), Ok(()));
        for label in ["cache", "data/cache", "/elsewhere", "/data/../etc", "/data/*.tmp"] {
            assert!(check(&service(label)).is_err(), "{label}");
        }
        let mut database = service("/data/pg_wal");
        database.task.container.image = "postgres".to_owned();
        database.task.container.env.push("PGDATA=/data".to_owned());
        assert!(check(&database).unwrap_err().0.contains("database"));
    }
}
