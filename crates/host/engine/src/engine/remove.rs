//! `docker rm`.

use std::sync::Arc;
use std::time::Instant;

use skep_os::{locked, try_blocking};

use super::Engine;
use crate::boxed;
use crate::container::*;
use crate::error::{EngineError, Result};
use crate::handle::{Container, keep};

impl Engine {
    #[boxed]
    pub async fn remove(&self, key: &str, options: RemoveOptions) -> Result<()> {
        let container = self.find(key)?;
        let status = container.record().state.status;
        if status.is_alive() && !options.force {
            return Err(refusal(&container));
        }
        let record = container.record();
        if !options.force && self.is_in_live_pod(&record) {
            let name = &record.name;
            return Err(EngineError::Conflict(format!(
                "cannot remove container \"/{name}\": its task still needs it; a forced removal ends the task"
            )));
        }
        if options.force {
            let _ = container.update(|r| r.manually_stopped = true);
        }
        let _operation = container.operation.lock().await;
        self.remove_locked(&container, options).await
    }

    async fn remove_locked(&self, container: &Arc<Container>, options: RemoveOptions) -> Result<()> {
        if container.run_state.borrow().removed {
            return Err(EngineError::NoSuchContainer(container.id.to_string()));
        }
        match container.record().state.status {
            Status::Running | Status::Paused if options.force => {
                let kill = StopOptions { timeout_secs: Some(0), signal: Some("KILL".to_owned()) };
                self.stop_locked(container, &kill).await?;
            }
            Status::Running | Status::Paused => return Err(refusal(container)),
            Status::Restarting if !options.force => return Err(refusal(container)),
            Status::Created | Status::Restarting | Status::Removing | Status::Exited | Status::Dead => {}
        }
        container.cancel_token();
        self.close_pod_of(container).await;
        let begun = Instant::now();
        let id = container.id.clone();
        let record = container.update_or_warn(|r| r.state.status = Status::Removing);
        let dir = container.dir.clone();
        let gone = Arc::clone(&record);
        let engine = self.clone();
        let removed = try_blocking(move || {
            engine.keep_task_log(&gone);
            keep(&dir);
            crate::rootfs::unmount(&dir.join("merged"));
            match std::fs::remove_dir_all(&dir) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(EngineError::File {
                    what: "unable to remove filesystem of container:",
                    path: dir,
                    source: error,
                }),
                _ => {
                    super::durable::sync_removal(&dir, &gone);
                    Ok(())
                }
            }
        })
        .await;
        if let Err(error) = removed {
            let _ = container.update(|r| r.state.status = Status::Dead);
            return Err(error);
        }
        {
            let mut registry = self.registry_mut();
            registry.by_id.remove(&id);
            registry.by_name.retain(|_, other| *other != id);
        }
        self.inner.images.release(id.as_str());
        self.release_mounted_images(&record);
        self.inner.volumes.dereference(id.as_str());
        if options.volumes || record.host_config.auto_remove {
            for mount in record.mounts.iter().filter(|m| m.anonymous) {
                if let Err(error) = self.inner.volumes.remove_unmarked(&mount.name).await {
                    tracing::debug!(%error, volume = mount.name, "could not remove an anonymous volume");
                }
            }
        }
        locked(&self.inner.execs).retain(|_, exec| exec.container_id != id);
        self.inner.metrics.container_action("delete", begun);
        self.emit(&record, "destroy", &[]);
        container.hub.end();
        container.update_run_state(|run_state| run_state.removed = true);
        container.log_grown.send_modify(|n| *n += 1);
        Ok(())
    }

    /// Removes a `--rm` container after the end of its run.
    pub(super) fn remove_later(&self, container: &Arc<Container>) {
        let engine = self.clone();
        let container = Arc::clone(container);
        self.inner.tasks.spawn(async move {
            let _operation = container.operation.lock().await;
            if container.record().state.status.is_alive() {
                return;
            }
            if let Err(error) = engine.remove_locked(&container, RemoveOptions { force: true, volumes: true }).await {
                tracing::warn!(container.id = %container.id, %error, "could not remove a container after its end");
            }
        });
    }
}

fn refusal(container: &Container) -> EngineError {
    let record = container.record();
    let (name, id) = (&record.name, &record.id);
    let message = match record.state.status {
        Status::Paused => {
            format!("cannot remove container \"/{name}\": container is paused and must be unpaused first")
        }
        Status::Restarting => format!(
            "cannot remove container \"/{name}\": container is restarting: stop the container before removing or force remove"
        ),
        _ => format!(
            "You cannot remove a running container {id}. Stop the container before attempting removal or force remove"
        ),
    };
    EngineError::Conflict(message)
}
