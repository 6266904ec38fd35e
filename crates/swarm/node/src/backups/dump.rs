//! Restores a database dump: loads it into a temporary database that the leader has started, and then takes that
//! database's files as the restored data (ADR 0043).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures_util::StreamExt;
use skep_agent::spec::LABEL_SERVICE_NAME;
use skep_engine::container::{ContainerRecord, ListOptions, LogsRequest, Status, StopOptions};
use skep_model::Timestamp;
use skep_model::data::backup::{Load, Loader};
use skep_model::error::sentence;
use skep_os::blocking;
use tokio::time::{Instant, sleep};

use super::work::{Result, Work};
use crate::agent_loop::sockets::{accepts_clients, has_open_port};

const CHECK_PERIOD: Duration = Duration::from_millis(200);
/// It covers a pull of the image.
const START_TIME: Duration = Duration::from_mins(15);
/// Time for a new database to open a port to its clients.
const SETUP_TIME: Duration = Duration::from_mins(5);
/// The same if it may never do so: its image exposes none, or it listens on loopback.
const SETUP_TIME_OF_PRIVATE: Duration = Duration::from_secs(15);
/// A database writes all that it has loaded when it stops.
const STOP_SECONDS: i64 = 120;

/// Levels of folders in which a link to another volume is looked for, as in `18/docker/pg_wal`.
const LINK_DEPTH: usize = 3;

impl Work {
    /// Creates `data` with the files of a database that has loaded the dump. `key` is that of the restored copy.
    pub(super) async fn load_dump(&self, dump: &Path, load: &Load, key: &str, data: &Path) -> Result<()> {
        let loader = self.started_loader(key).await?;
        self.await_setup(&loader, loader.state.started_at).await?;
        let volume = self.feed_dump(&loader, dump, load).await?;
        // The volume ends with its task. The mount follows the rename, so the database still stops on these files.
        let scratch = self.scratch_folder().await?;
        let failed = |error: io::Error| format!("cannot take the files of the loaded database: {error}");
        fs::rename(&volume, scratch.data()).and_then(|()| fs::create_dir(&volume)).map_err(failed)?;
        let is_server = has_open_port(loader.state.pid);
        let options = StopOptions { timeout_secs: is_server.then_some(STOP_SECONDS), ..StopOptions::default() };
        self.engine.stop(loader.id.as_str(), options).await.map_err(|error| sentence(&error))?;
        let place = PathBuf::from_iter(data.join(&load.subpath).components());
        blocking(move || skep_engine::volume::move_files(&scratch.data(), &place)).await.map_err(failed)
    }

    /// Returns the folder of the volume that the dump has filled.
    pub(super) async fn feed_dump(&self, loader: &ContainerRecord, dump: &Path, load: &Load) -> Result<PathBuf> {
        let input = tokio::fs::File::open(dump).await.map_err(|error| format!("cannot read the dump: {error}"))?;
        let fed = self.engine.feed_command(loader.id.as_str(), &load.command, input).await;
        fed.map_err(|error| {
            format!("the dump was not loaded: {}", sentence(&error).replacen("the hook", "its command", 1))
        })?;
        let volume = self.volume_of_loader(loader, load)?;
        let others = loader.mounts.iter().filter(|other| other.kind == "volume").map(|other| &other.destination);
        let mut others = others.filter(|other| Path::new(other) != Path::new(&load.mount_point));
        if let Some(other) = others.find(|other| links_into(&volume, other, LINK_DEPTH)) {
            return Err(format!(
                "the database keeps a part of its files in {other}, but a dump fills one volume; load it by hand \
                 from `skep backup cat`, and remove the hook so that both volumes are saved together"
            ));
        }
        Ok(volume)
    }

    pub(super) fn volume_of_loader(&self, loader: &ContainerRecord, load: &Load) -> Result<PathBuf> {
        let mount = loader.mounts.iter().find(|mount| Path::new(&mount.destination) == Path::new(&load.mount_point));
        let volume = self.engine.volumes().inspect(&mount.ok_or("the temporary database has no volume")?.name);
        Ok(volume.map_err(|error| sentence(&error))?.mountpoint)
    }

    /// Returns the end of a container's output as the end of a sentence. The loader and its log go with the restore.
    pub(super) async fn last_lines(&self, container: &ContainerRecord) -> String {
        let request =
            LogsRequest { stdout: true, stderr: true, follow: false, tail: Some(3), since: None, until: None };
        let Ok(lines) = self.engine.logs(container.id.as_str(), request).await else { return String::new() };
        let lines = lines.collect::<Vec<_>>().await.into_iter().flatten();
        let text = Vec::from_iter(lines.map(|line| String::from_utf8_lossy(&line.data).trim().to_owned())).join(" ");
        if text.is_empty() { text } else { format!(" and printed: {:.300}", skep_model::text::plain(&text)) }
    }

    /// Waits for the container of the loader with this key. It may have exited already.
    pub(super) async fn started_loader(&self, key: &str) -> Result<Arc<ContainerRecord>> {
        let (service, began) = (Loader::service_name(key), Instant::now());
        while began.elapsed() < START_TIME {
            let found = self.engine.list(ListOptions { all: true }).into_iter().find(|it| {
                it.task.is_some()
                    && it.config.labels.get(LABEL_SERVICE_NAME) == Some(&service)
                    && matches!(it.state.status, Status::Running | Status::Exited)
            });
            if let Some(loader) = found {
                return Ok(loader);
            }
            sleep(CHECK_PERIOD).await;
        }
        Err("the temporary database did not start; check that this node is active".to_owned())
    }

    /// The usual images set a new database up behind a closed port or on loopback, and restart it. A load must not
    /// begin before.
    pub(super) async fn await_setup(&self, loader: &ContainerRecord, since: Timestamp) -> Result<()> {
        loop {
            let loader = self.engine.inspect(loader.id.as_str()).map_err(|error| sentence(&error))?;
            if loader.state.status == Status::Exited {
                let (code, output) = (loader.state.exit_code, self.last_lines(&loader).await);
                return Err(format!(
                    "the database does not start on an empty volume without a network: it exited with code {code}{output}"
                ));
            }
            let may_stay_private = loader.config.exposed_ports.is_empty() || has_open_port(loader.state.pid);
            let patience = if may_stay_private { SETUP_TIME_OF_PRIVATE } else { SETUP_TIME };
            if accepts_clients(loader.state.pid) || crate::clock::now().since(since) > patience {
                return Ok(());
            }
            sleep(CHECK_PERIOD).await;
        }
    }
}

fn links_into(folder: &Path, mount_point: &str, depth: usize) -> bool {
    depth > 0
        && fs::read_dir(folder).into_iter().flatten().flatten().any(|entry| match fs::read_link(entry.path()) {
            Ok(target) => target.starts_with(mount_point) && target.extension().is_none_or(|it| it != "sock"),
            Err(_) => links_into(&entry.path(), mount_point, depth - 1),
        })
}
