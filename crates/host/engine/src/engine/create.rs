//! `docker create`: validates the settings and merges them with the image's, reserves the container's name, creates its
//! volumes, and writes its record to disk.

use std::sync::Arc;
use std::time::Instant;

use skep_image::{ImageError, ImageId, check_platform};
use skep_model::ContainerId;
use skep_model::containers::container::{ContainerConfig, HostConfig};
use skep_model::services::task::START_SCRIPT_LABEL;
use skep_os::{locked, try_blocking};

use super::merge::{command, merge};
use super::validate::{normalize, processors};
use super::{Engine, shipped};
use crate::boxed;
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::handle::{Container, save};
use crate::rules;
use crate::volume::VolumeError;

impl Engine {
    #[boxed]
    pub async fn create(&self, request: CreateRequest) -> Result<Created> {
        let begun = Instant::now();
        let CreateRequest { name, mut config, mut host_config, endpoints, mut task, platform } = request;
        if config.image.is_empty() {
            return Err(EngineError::Invalid("no command specified".to_owned()));
        }
        if task.is_none() {
            rules::create::request(&config, &host_config, &endpoints)?;
            rules::create::container(&config, &host_config, &processors(&host_config))?;
            self.check_joined(&host_config)?;
            self.inner.images.get_from_swarm(&config.image).await?;
            for mount in host_config.mounts.iter().filter(|mount| mount.kind == "image") {
                self.inner.images.get_from_swarm(&mount.source).await?;
            }
        }
        let image_id = self.inner.images.resolve(&config.image).map_err(|e| no_such_image(e, &config.image))?;
        if self.inner.images.is_archive(&image_id) {
            return Err(EngineError::NoSuchImage(config.image.clone()));
        }
        let image = self.inner.images.image_config(&image_id.to_string())?;
        let warning = check_platform(&config.image, &image, &platform)?;
        merge(&mut config, &image.config);
        task.iter().for_each(|task| shipped::replace_volumes(&mut config, &task.shipped));
        let main = self.join_pod(task.as_ref(), &mut config)?;
        let (mut path, mut args) = command(&config)?;
        if let Some(script) = task.as_ref().and_then(|_| config.labels.remove(START_SCRIPT_LABEL)) {
            args.splice(0..0, ["-c".to_owned(), script, "sh".to_owned(), path]);
            path = "sh".to_owned();
        }
        normalize(&mut config);
        let mut warnings = self.validate(&config, &mut host_config)?;
        warnings.extend(warning);
        let has_default_log_limit = crate::logs::choose_default_limit(&mut host_config.log_config);
        self.resolve_links(&mut host_config)?;
        if task.is_none() {
            self.check_new_mounts(&image_id.to_string(), &config, &host_config).await?;
        }

        let id = ContainerId::from_bits(rand::random());
        let name = self.reserve_name(name, &id)?;
        let dir = self.inner.config.data_root.join("containers").join(id.as_str());
        let made = self.make(&id, &image_id, &dir, &config, &host_config).await;
        let mounts = match made {
            Ok(made) => made,
            Err(error) => {
                self.undo_create(&id, &name, &dir);
                return Err(error);
            }
        };
        if config.hostname.is_empty() {
            config.hostname = default_hostname(&host_config, &id);
        }
        let files = task.as_mut().map(|t| std::mem::take(&mut t.files)).unwrap_or_default();
        let mut record = ContainerRecord {
            created_at: skep_os::clock::now(),
            image_id: image_id.to_string(),
            config,
            host_config,
            endpoints,
            task,
            path,
            args,
            mounts,
            has_default_log_limit,
            ..ContainerRecord::new(id.clone(), name.clone(), &dir)
        };
        if let Some(main) = main {
            record.hosts_path.clone_from(&main.hosts_path);
            record.resolv_conf_path.clone_from(&main.resolv_conf_path);
        }
        let saved = {
            let dir = dir.clone();
            try_blocking(move || {
                shipped::add_to(&mut record, &dir)?;
                save(&dir, &record)?;
                super::durable::keep_synced(&dir, &record).map_err(EngineError::file("failed to sync", &dir))?;
                Ok::<_, EngineError>(record)
            })
            .await
        };
        let record = saved.inspect_err(|_| self.undo_create(&id, &name, &dir))?;
        self.hold_mounted_images(&record);
        let container = Arc::new(Container::new(dir, record));
        *locked(&container.task_files) = files;
        self.registry_mut().by_id.insert(id.clone(), Arc::clone(&container));
        self.emit(&container.record(), "create", &[]);
        self.inner.metrics.container_action("create", begun);
        Ok(Created { id, warnings })
    }

    /// Creates everything that needs the disk: the directory, the reference to the image, the volumes.
    async fn make(
        &self,
        id: &ContainerId,
        image: &ImageId,
        dir: &std::path::Path,
        config: &ContainerConfig,
        host: &HostConfig,
    ) -> Result<Vec<MountRecord>> {
        self.inner.images.hold(id.as_str(), image)?;
        let dir = dir.to_owned();
        let storage = host.storage_opt.clone();
        try_blocking(move || {
            std::fs::create_dir_all(&dir).map_err(EngineError::file("failed to create", &dir))?;
            crate::quota::apply(&dir, &storage)
        })
        .await?;
        // The volumes that were created for a container which is then refused must not stay.
        let mut created = Vec::new();
        let resolved = self.resolve_mounts(id, config, host, &mut created).await;
        if resolved.is_err() {
            self.inner.volumes.dereference(id.as_str());
            for name in created {
                let _ = self.inner.volumes.remove_unmarked(&name).await;
            }
        }
        resolved
    }

    fn undo_create(&self, id: &ContainerId, name: &str, dir: &std::path::Path) {
        self.inner.images.release(id.as_str());
        self.inner.volumes.dereference(id.as_str());
        self.registry_mut().by_name.remove(name);
        let _ = std::fs::remove_dir_all(dir);
    }

    /// Reserves the name. The caller releases it if the creation fails.
    fn reserve_name(&self, name: Option<String>, id: &ContainerId) -> Result<String> {
        let mut registry = self.registry_mut();
        match name.as_deref().map(|n| n.strip_prefix('/').unwrap_or(n)).filter(|n| !n.is_empty()) {
            Some(name) => {
                check_name(name)?;
                if let Some(other) = registry.by_name.get(name) {
                    return Err(EngineError::NameInUse { name: name.to_owned(), id: other.to_string() });
                }
                registry.by_name.insert(name.to_owned(), id.clone());
                Ok(name.to_owned())
            }
            None => {
                let mut bits = u128::from_str_radix(&id.as_str()[..32], 16).unwrap_or_default();
                loop {
                    let name = skep_model::names::invent(bits);
                    if !registry.by_name.contains_key(&name) {
                        registry.by_name.insert(name.clone(), id.clone());
                        return Ok(name);
                    }
                    bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                }
            }
        }
    }

    pub(super) fn change_name(&self, container: &Container, name: &str) -> Result<()> {
        let name = name.strip_prefix('/').unwrap_or(name);
        check_name(name)?;
        let old = container.name();
        if old == name {
            return Err(EngineError::Invalid("Renaming a container with the same name as its current name".to_owned()));
        }
        {
            let mut registry = self.registry_mut();
            if let Some(other) = registry.by_name.get(name) {
                return Err(EngineError::NameInUse { name: name.to_owned(), id: other.to_string() });
            }
            registry.by_name.remove(&old);
            registry.by_name.insert(name.to_owned(), container.id.clone());
        }
        container.update(|record| name.clone_into(&mut record.name)).map(|_| ())
    }
}

fn default_hostname(host: &HostConfig, id: &ContainerId) -> String {
    if NetworkChoice::of(host) == NetworkChoice::Host || host.uts_mode == "host" {
        return nix::unistd::gethostname().map(|h| h.to_string_lossy().into_owned()).unwrap_or_default();
    }
    id.short().to_owned()
}

fn check_name(name: &str) -> Result<()> {
    let mut bytes = name.bytes();
    let first = bytes.next().is_some_and(|b| b.is_ascii_alphanumeric());
    let rest: Vec<u8> = bytes.collect();
    if first && !rest.is_empty() && rest.iter().all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(b)) {
        return Ok(());
    }
    Err(EngineError::Invalid(format!("Invalid container name ({name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed")))
}

pub(super) fn no_such_image(error: ImageError, name: &str) -> EngineError {
    match error {
        ImageError::NoSuchImage(_) => EngineError::NoSuchImage(with_tag(name)),
        other => other.into(),
    }
}

/// moby's error names the tag that it looked for.
fn with_tag(name: &str) -> String {
    name.parse::<skep_model::containers::reference::Reference>().map_or_else(|_| name.to_owned(), |r| r.familiar())
}

impl From<ImageError> for EngineError {
    fn from(error: ImageError) -> Self {
        Self::of_kind(error.kind(), error.sentence())
    }
}

impl From<VolumeError> for EngineError {
    fn from(error: VolumeError) -> Self {
        Self::of_kind(error.kind(), error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use skep_model::path::clean;

    use super::*;

    #[test]
    fn names_are_checked() {
        assert!(check_name("web.1.abc").is_ok() && check_name("a_b-c").is_ok());
        for bad in ["a", "", "-ab", "a b", "ä1", "a/b"] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
        assert_eq!(clean("/a//b/../c/."), "/a/c");
    }
}
