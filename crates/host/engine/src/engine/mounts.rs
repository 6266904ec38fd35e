//! Mounts of a new container: `-v`, `--mount`, `--volumes-from` and the image's volumes, checked and resolved.

use std::collections::BTreeMap;

use skep_model::ContainerId;
use skep_model::container::{ContainerConfig, HostConfig, MountPoint};
use skep_model::path::clean;
use skep_os::try_blocking;

use super::{Engine, docker_root};
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::volume::VolumeSpec;

/// Options of `-v`.
const MODES: [&str; 14] = [
    "ro",
    "rw",
    "z",
    "Z",
    "nocopy",
    "consistent",
    "cached",
    "delegated",
    "shared",
    "rshared",
    "slave",
    "rslave",
    "private",
    "rprivate",
];

struct Resolver<'a> {
    engine: &'a Engine,
    container: &'a ContainerId,
    /// Local volumes that did not exist before.
    created: &'a mut Vec<String>,
}

impl Engine {
    /// Returns all mounts of the container. Creates missing volumes, and adds the names of new local ones to `created`.
    pub(super) async fn resolve_mounts(
        &self,
        container: &ContainerId,
        config: &ContainerConfig,
        host: &HostConfig,
        created: &mut Vec<String>,
    ) -> Result<Vec<MountRecord>> {
        Resolver { engine: self, container, created }.all(config, host).await
    }
}

impl Resolver<'_> {
    async fn all(&mut self, config: &ContainerConfig, host: &HostConfig) -> Result<Vec<MountRecord>> {
        let mut mounts: BTreeMap<String, MountRecord> = BTreeMap::new();
        for from in &host.volumes_from {
            let (key, mode) = from.split_once(':').unwrap_or((from, ""));
            // Not 404, which the CLI would take for a missing image.
            let other = self.engine.find(key).map_err(|error| EngineError::Invalid(error.to_string()))?;
            for mount in &other.record().mounts {
                let mut mount = mount.clone();
                mount.anonymous = false;
                mount.rw &= mode != "ro";
                mounts.insert(mount.destination.clone(), mount);
            }
        }
        for text in &host.binds {
            let mount = self.bind(text, &host.volume_driver).await?;
            insert_once(&mut mounts, mount)?;
        }
        for point in &host.mounts {
            let mount = self.mount_point(point).await?;
            insert_once(&mut mounts, mount)?;
        }
        for destination in config.volumes.iter().flat_map(BTreeMap::keys) {
            let clean = clean(destination);
            if !mounts.contains_key(&clean) && !host.tmpfs.contains_key(&clean) {
                let spec = VolumeSpec { driver: host.volume_driver.clone(), ..VolumeSpec::default() };
                let mount = self.volume(&spec, &clean, "", true).await?;
                mounts.insert(clean, MountRecord { anonymous: true, ..mount });
            }
        }
        for mount in mounts.values().filter(|mount| mount.kind == "volume") {
            self.engine.inner.volumes.reference(&mount.name, self.container.as_str())?;
        }
        Ok(mounts.into_values().collect())
    }

    /// Parses `source:target[:mode]`. A source that is not a path is a volume's name.
    async fn bind(&mut self, text: &str, driver: &str) -> Result<MountRecord> {
        let invalid = || EngineError::Invalid(format!("invalid volume specification: '{text}'"));
        let mut parts = text.split(':');
        let (source, target, mode) = match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some(source), Some(target), mode, None) => (source, target, mode.unwrap_or("")),
            _ => return Err(invalid()),
        };
        if !target.starts_with('/') {
            return Err(EngineError::Invalid(format!(
                "invalid volume specification: '{text}': invalid mount config for type \"bind\": invalid mount path: '{target}' mount path must be absolute"
            )));
        }
        if clean(target) == "/" {
            return Err(EngineError::Invalid(format!(
                "invalid volume specification: '{text}': invalid mount config for type \"bind\": invalid specification: destination can't be '/'"
            )));
        }
        let options: Vec<&str> = mode.split(',').filter(|o| !o.is_empty()).collect();
        if options.iter().any(|option| !MODES.contains(option)) {
            return Err(EngineError::Invalid(format!("invalid mode: {mode}")));
        }
        let rw = !options.contains(&"ro");
        let propagation = options
            .iter()
            .find(|o| o.trim_start_matches('r').starts_with("shared") || o.contains("slave") || o.contains("private"));
        if source.starts_with('/') {
            let data_root = self.engine.inner.config.data_root.clone();
            let asked = source.to_owned();
            // `-v` creates a missing directory, `--mount` does not.
            let path = try_blocking(move || {
                let path = docker_root::resolve(&asked, &data_root);
                if !path.exists() {
                    std::fs::create_dir_all(&path)
                        .map_err(EngineError::file("error while creating mount source path", &path))?;
                }
                Ok::<_, EngineError>(path)
            })
            .await?;
            return Ok(MountRecord {
                kind: "bind".to_owned(),
                source: path.to_string_lossy().into_owned(),
                destination: clean(target),
                mode: mode.to_owned(),
                rw,
                propagation: propagation.map_or("rprivate", |p| *p).to_owned(),
                ..MountRecord::default()
            });
        }
        let spec = VolumeSpec { name: source.to_owned(), driver: driver.to_owned(), ..VolumeSpec::default() };
        self.volume(&spec, &clean(target), mode, rw).await
    }

    async fn mount_point(&mut self, point: &MountPoint) -> Result<MountRecord> {
        let invalid =
            |why: &str| EngineError::Invalid(format!("invalid mount config for type {:?}: {why}", point.kind));
        if point.target.is_empty() {
            return Err(invalid("field Target must not be empty"));
        }
        if !point.target.starts_with('/') {
            return Err(invalid(&format!("invalid mount path: '{}' mount path must be absolute", point.target)));
        }
        let target = clean(&point.target);
        if target == "/" {
            return Err(invalid("invalid specification: destination can't be '/'"));
        }
        let check_subpath = |path: &str| match path.starts_with('/') || path.split('/').any(|part| part == "..") {
            true => Err(invalid("subpath must be a relative path within the volume")),
            false => Ok(()),
        };
        match point.kind.as_str() {
            "image" => {
                let subpath = point.image_options.clone().unwrap_or_default().subpath;
                check_subpath(&subpath)?;
                let image =
                    self.engine.inner.images.resolve(&point.source).map_err(|error| invalid(&error.to_string()))?;
                Ok(MountRecord {
                    kind: "image".to_owned(),
                    name: point.source.clone(),
                    source: image.to_string(),
                    destination: target,
                    subpath: format!("./{subpath}"),
                    ..MountRecord::default()
                })
            }
            "bind" => {
                let options = point.bind_options.clone().unwrap_or_default();
                if point.source.is_empty() {
                    return Err(invalid("field Source must not be empty"));
                }
                if !point.source.starts_with('/') {
                    return Err(invalid(&format!(
                        "invalid mount path: '{}' mount path must be absolute",
                        point.source
                    )));
                }
                let source = docker_root::resolve(&point.source, &self.engine.inner.config.data_root);
                if !source.exists() {
                    if !options.create_mountpoint {
                        return Err(invalid(&format!("bind source path does not exist: {}", point.source)));
                    }
                    std::fs::create_dir_all(&source)
                        .map_err(EngineError::file("error while creating mount source path", &source))?;
                }
                let propagation =
                    if options.propagation.is_empty() { "rprivate".to_owned() } else { options.propagation };
                Ok(MountRecord {
                    kind: "bind".to_owned(),
                    source: source.to_string_lossy().into_owned(),
                    destination: target,
                    rw: !point.read_only,
                    propagation,
                    non_recursive: options.non_recursive,
                    read_only_non_recursive: options.read_only_non_recursive,
                    ..MountRecord::default()
                })
            }
            "volume" => {
                let options = point.volume_options.clone().unwrap_or_default();
                check_subpath(&options.subpath)?;
                let driver = options.driver_config.unwrap_or_default();
                let spec = VolumeSpec {
                    name: point.source.clone(),
                    driver: driver.name,
                    options: driver.options,
                    labels: options.labels,
                };
                let mode = if options.no_copy { "nocopy" } else { "z" };
                let anonymous = point.source.is_empty();
                let volume = self.volume(&spec, &target, mode, !point.read_only).await?;
                Ok(MountRecord { anonymous, subpath: options.subpath, ..volume })
            }
            "tmpfs" if !point.source.is_empty() => Err(invalid("field Source must not be specified")),
            "tmpfs" => Ok(MountRecord {
                kind: "tmpfs".to_owned(),
                destination: target,
                mode: tmpfs_options(point).map_err(|why| invalid(&why))?,
                rw: !point.read_only,
                ..MountRecord::default()
            }),
            other => Err(EngineError::Invalid(format!("mount type {other:?} unknown"))),
        }
    }

    async fn volume(&mut self, spec: &VolumeSpec, target: &str, mode: &str, rw: bool) -> Result<MountRecord> {
        let volumes = &self.engine.inner.volumes;
        let is_new = volumes.inspect(&spec.name).is_err();
        let volume = volumes.create_referenced(spec.clone(), self.container.as_str()).await?;
        if is_new && volume.driver == "local" {
            self.created.push(volume.name.clone());
        }
        Ok(MountRecord {
            kind: "volume".to_owned(),
            source: volume.mountpoint.to_string_lossy().into_owned(),
            name: volume.name,
            destination: target.to_owned(),
            driver: volume.driver,
            mode: mode.to_owned(),
            rw,
            ..MountRecord::default()
        })
    }
}

fn insert_once(mounts: &mut BTreeMap<String, MountRecord>, mount: MountRecord) -> Result<()> {
    let target = mount.destination.clone();
    match mounts.insert(target.clone(), mount) {
        Some(old) if !old.anonymous => Err(EngineError::Invalid(format!("Duplicate mount point: {target}"))),
        _ => Ok(()),
    }
}

/// Same as moby's `ConvertTmpfsOptions`.
fn tmpfs_options(point: &MountPoint) -> std::result::Result<String, String> {
    let options = point.tmpfs_options.clone().unwrap_or_default();
    let mut words = Vec::new();
    if point.read_only {
        words.push("ro".to_owned());
    }
    if options.size_bytes > 0 {
        words.push(format!("size={}", options.size_bytes));
    }
    if options.mode > 0 {
        words.push(format!("mode={:o}", options.mode));
    }
    for option in &options.options {
        match &option[..] {
            [] | [_, _, _, ..] => return Err("invalid option array length".to_owned()),
            [name, ..] if name != "exec" && name != "noexec" => return Err(format!("invalid option: {name}")),
            parts => words.push(parts.join("=")),
        }
    }
    Ok(words.join(","))
}
