//! Protects the data of a swarm service, in a volume or a host folder. A container may not become a second writer of
//! that data, and may not mount the volume or folder on a node that lacks the data.
//!
//! This module finds out what a container mounts and writes to. `model::data::volume::occupancy` then decides whether
//! the container is allowed.

use std::collections::BTreeSet;
use std::path::Path;

use skep_model::containers::container::{ContainerConfig, HostConfig, StringOrList};
use skep_model::data::volume::occupancy::{Moment, StartingContainer};
use skep_model::data::volume::writers::{PlainWriter, Program, is_default_command, is_unguarded};
use skep_model::path::clean;

use super::Engine;
use super::shutdown::COMPOSE_PROJECT;
use crate::container::ContainerRecord;
use crate::error::{EngineError, Result};
use crate::rules;

/// Only Compose's containers have this label. The project's label is also on the images that Compose builds.
const COMPOSE_ONE_OFF: &str = "com.docker.compose.oneoff";
const SERVICE_NAME: &str = "com.docker.swarm.service.name";

/// The names of the volumes and the paths of the host that a container mounts.
#[derive(Default)]
struct Sources {
    mounted: BTreeSet<String>,
    written: BTreeSet<String>,
}

fn words(list: &Option<StringOrList>) -> &[String] {
    list.as_ref().map_or(&[], |list| &list.0)
}

impl Engine {
    /// Refuses a plain container whose data is on another host, before its mounts create empty volumes and folders.
    pub(super) async fn check_new_mounts(
        &self,
        image_id: &str,
        config: &ContainerConfig,
        host: &HostConfig,
    ) -> Result<()> {
        let binds = host.binds.iter().filter_map(|text| rules::mounts::bind(text).ok());
        let binds = binds.map(|bind| (bind.source, bind.mode.is_writable()));
        let points = host.mounts.iter().filter(|point| matches!(point.kind.as_str(), "bind" | "volume"));
        let sources =
            self.guarded_sources(config, binds.chain(points.map(|point| (point.source.as_str(), !point.read_only))));
        let plain = self.plain_writer(image_id, config, host, sources.written);
        self.check_place(plain, sources.mounted, Moment::Creation).await
    }

    /// Admits a container that starts. [`Engine::clean_up`] releases it.
    pub(super) async fn occupy(&self, record: &ContainerRecord) -> Result<()> {
        let Sources { mounted, written } = self.sources_of(record);
        if mounted.is_empty() {
            return Ok(());
        }
        let starting_container = self.starting_container(record, written);
        if let StartingContainer::Plain(plain) = &starting_container {
            self.check_place(plain.clone(), mounted, Moment::Start).await?;
        }
        Ok(self.inner.volumes.admit(record.id.as_str(), starting_container)?)
    }

    /// Records a container that runs already.
    pub(super) fn adopt_occupant(&self, record: &ContainerRecord) {
        let starting_container = self.starting_container(record, self.sources_of(record).written);
        self.inner.volumes.adopt_occupant(record.id.as_str(), starting_container);
    }

    async fn check_place(&self, plain: PlainWriter, mounted: BTreeSet<String>, moment: Moment) -> Result<()> {
        let (store, homes) = (self.inner.volumes.clone(), self.inner.volumes.homes());
        if mounted.is_empty() || homes.notes.is_empty() {
            return Ok(());
        }
        let check = move || homes.check_place(&plain, &mounted, moment, |source| store.has_own_files(source));
        skep_os::blocking(check).await.map_err(EngineError::Conflict)
    }

    fn starting_container(&self, record: &ContainerRecord, written: BTreeSet<String>) -> StartingContainer {
        if record.task.is_none() {
            let plain = self.plain_writer(&record.image_id, &record.config, &record.host_config, written);
            return StartingContainer::Plain(PlainWriter { name: record.name.clone(), ..plain });
        }
        let main = self.find(record.main_id().as_str()).ok();
        let service = main.and_then(|main| main.record().config.labels.get(SERVICE_NAME).cloned());
        StartingContainer::Task { service: service.unwrap_or_default(), written }
    }

    /// The result has no name yet.
    fn plain_writer(
        &self,
        image_id: &str,
        config: &ContainerConfig,
        host: &HostConfig,
        written: BTreeSet<String>,
    ) -> PlainWriter {
        let (entrypoint, arguments) = (words(&config.entrypoint), words(&config.cmd));
        let image = self.inner.images.image_config(image_id).ok();
        let with_same_entrypoint = image.filter(|image| words(&image.config.entrypoint) == entrypoint);
        let own_entrypoint = if with_same_entrypoint.is_some() { &[] } else { entrypoint };
        PlainWriter {
            name: String::new(),
            project: config.labels.get(COMPOSE_ONE_OFF).and(config.labels.get(COMPOSE_PROJECT)).cloned(),
            has_restart_policy: !matches!(host.restart_policy.name.as_str(), "" | "no"),
            program: Program::new(&config.image, own_entrypoint, arguments),
            runs_default: with_same_entrypoint
                .is_some_and(|image| is_default_command(arguments, words(&image.config.cmd))),
            written,
        }
    }

    fn sources_of(&self, record: &ContainerRecord) -> Sources {
        let mounts = record.mounts.iter().filter_map(|mount| match mount.kind.as_str() {
            "volume" => Some((mount.name.as_str(), mount.rw)),
            "bind" => Some((mount.source.as_str(), mount.rw)),
            _ => None,
        });
        self.guarded_sources(&record.config, mounts)
    }

    /// `mounts` has each source, and whether it is writable.
    fn guarded_sources<'a>(&self, config: &ContainerConfig, mounts: impl Iterator<Item = (&'a str, bool)>) -> Sources {
        let mut sources = Sources::default();
        for (source, is_writable) in mounts.filter(|(source, _)| !source.is_empty()) {
            let data = self.data_behind(source);
            if !is_unguarded(&config.labels, &data) {
                sources.written.extend(is_writable.then(|| data.clone()));
                sources.mounted.insert(data);
            }
        }
        sources
    }

    /// A path into a volume's directory stands for the volume, and a volume with `o=bind` for its folder.
    pub(super) fn data_behind(&self, source: &str) -> String {
        if source.starts_with('/') {
            let path = clean(source);
            let inside = Path::new(&path).strip_prefix(self.inner.config.data_root.join("volumes")).ok();
            return inside.and_then(|inside| inside.iter().next()?.to_str()).unwrap_or(&path).to_owned();
        }
        let options = self.inner.volumes.inspect(source).map(|volume| volume.options).unwrap_or_default();
        let is_bind =
            options.get("o").is_some_and(|flags| flags.split(',').any(|flag| matches!(flag, "bind" | "rbind")));
        match options.get("device") {
            Some(folder) if is_bind => clean(folder),
            Some(_) | None => source.to_owned(),
        }
    }
}
