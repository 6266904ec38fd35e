//! Checks and resolves the mounts of a new container. They come from `-v`, `--mount`, `--volumes-from` and the volumes
//! that the image declares.

use std::collections::BTreeMap;
use std::path::Path;

use skep_model::ContainerId;
use skep_model::containers::container::{ContainerConfig, HostConfig, MountPoint};
use skep_model::path::clean;
use skep_model::services::extras::volumes::is_generated_name;
use skep_os::try_blocking;

use super::{Engine, docker_root};
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::rules::mounts as rules;
use crate::volume::VolumeSpec;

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
        let mut inherited: BTreeMap<String, MountRecord> = BTreeMap::new();
        for from in &host.volumes_from {
            let (key, mode) = rules::volumes_from(from)?;
            // Not 404, which the CLI would take for a missing image.
            let other = self.engine.find(key).map_err(|error| EngineError::Invalid(error.to_string()))?;
            for mount in &other.record().mounts {
                let mut mount = mount.clone();
                mount.anonymous = false;
                mount.rw &= mode.is_writable();
                inherited.insert(mount.destination.clone(), mount);
            }
        }
        let mut mounts = BTreeMap::new();
        for text in &host.binds {
            let bind = rules::bind(text)?;
            if host.tmpfs.contains_key(&bind.target) {
                return Err(duplicate(&bind.target));
            }
            let mount = self.bind(bind, &host.volume_driver).await?;
            insert_once(&mut mounts, mount)?;
        }
        for point in &host.mounts {
            let mount = self.mount_point(point).await?;
            insert_once(&mut mounts, mount)?;
        }
        for (destination, mount) in inherited {
            mounts.entry(destination).or_insert(mount);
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
            // A container that comes from dockerd mounts its anonymous volumes by name.
            if is_generated_name(&mount.name) {
                let volumes = self.engine.inner.volumes.clone();
                let (mount, labels) = (mount.clone(), config.labels.clone());
                skep_os::blocking(move || volumes.note_successor(&mount.name, &labels, &mount.destination)).await;
            }
        }
        for mount in mounts.values().filter(|mount| mount.kind == "bind" && mount.rw) {
            let (volumes, labels, path) =
                (self.engine.inner.volumes.clone(), config.labels.clone(), mount.source.clone());
            skep_os::blocking(move || volumes.note_compose_folder(&labels, &path)).await;
        }
        Ok(mounts.into_values().collect())
    }

    /// A bind that overlaps the data root follows the host's unmounts by default. Otherwise the container would keep
    /// the root file systems of other containers mounted after their end.
    fn propagation(&self, asked: &str, source: &Path) -> String {
        let data_root = &self.engine.inner.config.data_root;
        match asked {
            "" if source.starts_with(data_root) || data_root.starts_with(source) => "rslave".to_owned(),
            "" => "rprivate".to_owned(),
            asked => asked.to_owned(),
        }
    }

    async fn bind(&mut self, bind: rules::Bind<'_>, driver: &str) -> Result<MountRecord> {
        let rules::Bind { source, target, mode } = bind;
        let rw = mode.is_writable();
        if source.starts_with('/') {
            let data_root = self.engine.inner.config.data_root.clone();
            let asked = source.to_owned();
            // `-v` creates a missing directory, `--mount` does not.
            let path = try_blocking(move || {
                let path = docker_root::resolve(&asked, &data_root);
                find_bind_source(&path, true)?;
                Ok::<_, EngineError>(path)
            })
            .await?;
            return Ok(MountRecord {
                kind: "bind".to_owned(),
                source: path.to_string_lossy().into_owned(),
                destination: target,
                mode: mode.0.to_owned(),
                rw,
                propagation: self.propagation(mode.propagation(), &path),
                ..MountRecord::default()
            });
        }
        let spec = VolumeSpec { name: source.to_owned(), driver: driver.to_owned(), ..VolumeSpec::default() };
        let volume = self.volume(&spec, &target, mode.0, rw).await?;
        Ok(MountRecord { anonymous: source.is_empty(), ..volume })
    }

    async fn mount_point(&mut self, point: &MountPoint) -> Result<MountRecord> {
        let invalid =
            |why: &str| EngineError::Invalid(format!("invalid mount config for type {:?}: {why}", point.kind));
        if let Some(refusal) = rules::mount(point) {
            return Err(EngineError::Invalid(refusal));
        }
        let target = clean(&point.target);
        match point.kind.as_str() {
            "image" => {
                let subpath = point.image_options.clone().unwrap_or_default().subpath;
                let image =
                    self.engine.inner.images.resolve(&point.source).map_err(|error| invalid(&error.to_string()))?;
                if self.engine.inner.images.is_archive(&image) {
                    return Err(invalid("the files of a stack are no image"));
                }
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
                let (asked, data_root) = (point.source.clone(), self.engine.inner.config.data_root.clone());
                let source = try_blocking(move || {
                    let source = docker_root::resolve(&asked, &data_root);
                    find_bind_source(&source, options.create_mountpoint).map(|()| source)
                })
                .await?;
                let propagation = self.propagation(&options.propagation, &source);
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
            "tmpfs" => Ok(MountRecord {
                kind: "tmpfs".to_owned(),
                destination: target,
                mode: tmpfs_options(point),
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

/// Checks that the source of a bind exists, or creates it. Blocks, for long if its file system hangs.
pub(super) fn find_bind_source(source: &Path, creates: bool) -> Result<()> {
    if source.exists() {
        return Ok(());
    }
    if !creates {
        return Err(EngineError::Invalid(format!(
            "invalid mount config for type \"bind\": bind source path does not exist: {}",
            source.display()
        )));
    }
    std::fs::create_dir_all(source).map_err(EngineError::file("error while creating mount source path", source))
}

fn insert_once(mounts: &mut BTreeMap<String, MountRecord>, mount: MountRecord) -> Result<()> {
    let target = mount.destination.clone();
    match mounts.insert(target.clone(), mount) {
        Some(_) => Err(duplicate(&target)),
        None => Ok(()),
    }
}

fn duplicate(target: &str) -> EngineError {
    EngineError::Invalid(format!("Duplicate mount point: {target}"))
}

/// Same as moby's `ConvertTmpfsOptions`.
fn tmpfs_options(point: &MountPoint) -> String {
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
    words.extend(options.options.iter().map(|option| option.join("=")));
    words.join(",")
}
