//! Temporary root file systems for image builds. Each is a writable directory on top of an image's layers, and that
//! directory can become the image's next layer.

use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tokio_util::task::task_tracker::TaskTrackerToken;

use super::Engine;
use crate::container::GraphDirs;
use crate::error::{EngineError, Result};
use crate::rootfs::overlay::Durability;
use crate::rootfs::{self, RootDir};

/// Unmounted and removed in the background when dropped, or at the next start if the daemon is killed.
#[derive(Debug)]
pub struct Workspace {
    pub(super) directory: PathBuf,
    pub(super) graph: GraphDirs,
    token: TaskTrackerToken,
}

impl Engine {
    /// Mounts `lower`, which begins with the topmost layer. Without layers, the root is a plain directory. `token`
    /// lives until the files are removed. Blocks.
    pub fn workspace(&self, lower: Vec<PathBuf>, token: TaskTrackerToken) -> Result<Workspace> {
        let directory = self.workspaces().join(format!("{:016x}", rand::random::<u64>()));
        let workspace = Workspace { graph: rootfs::graph(&directory, lower), directory, token };
        let graph = &workspace.graph;
        // Only root may enter: images have set-user-ID programs and device nodes.
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&graph.upper);
        created
            .and_then(|()| std::fs::set_permissions(&graph.upper, PermissionsExt::from_mode(0o755)))
            .map_err(EngineError::file("failed to create", &graph.upper))?;
        if !graph.lower.is_empty() {
            let mounted = self.inner.overlay.mount(graph, Durability::Discarded);
            mounted.map_err(EngineError::file("failed to mount", &graph.merged))?;
        }
        Ok(workspace)
    }

    fn workspaces(&self) -> PathBuf {
        self.inner.config.data_root.join("workspaces")
    }

    pub(super) fn remove_workspaces(&self) {
        std::fs::read_dir(self.workspaces()).into_iter().flatten().flatten().for_each(|entry| remove(&entry.path()));
    }
}

impl Workspace {
    pub fn root(&self) -> &Path {
        if self.graph.lower.is_empty() { &self.graph.upper } else { &self.graph.merged }
    }

    /// Unmounts the root, and returns the directory with its changes. Blocks.
    pub fn unmount(&self) -> &Path {
        rootfs::unmount(&self.graph.merged);
        &self.graph.upper
    }

    /// Looks up `user[:group]` as `--chown` does: a number without a group stands for both.
    pub fn owner(&self, name: &str) -> Result<(u32, u32)> {
        if let Ok(id) = name.parse() {
            return Ok((id, id));
        }
        let root = RootDir::open(self.root()).map_err(EngineError::file("failed to open", self.root()))?;
        let user = crate::spec::user::resolve(name, &[], &root.read("/etc/passwd"), &root.read("/etc/group"))?;
        Ok((user.uid, user.gid))
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        let directory = std::mem::take(&mut self.directory);
        let token = self.token.clone();
        let removal = move || {
            remove(&directory);
            drop(token);
        };
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(removal)),
            Err(_) => removal(),
        }
    }
}

fn remove(directory: &Path) {
    rootfs::unmount(&directory.join("merged"));
    if let Err(error) = std::fs::remove_dir_all(directory) {
        tracing::warn!(path = %directory.display(), %error, "could not remove the workspace of a build");
    }
}
