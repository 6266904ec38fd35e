//! Mounts a task's secrets and configs as read-only files in its container. The files are on a tmpfs, and never on
//! disk.

use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Component, Path};

use super::{Preparation, SECRETS};
use crate::container::TaskFile;
use crate::error::{EngineError, Result};
use crate::rootfs::{self, RootDir};
use crate::spec::mounts::SpecMount;

/// Directory for secrets that name no other path.
const DEFAULT_DIR: &str = "/run/secrets";
/// Subdirectory of [`SECRETS`] for the secrets in that directory.
const SHARED_DIR: &str = "together";

impl Preparation {
    pub(super) fn secret_files(&mut self, root: &RootDir) -> Result<()> {
        if self.files.is_empty() {
            return Ok(());
        }
        let folder = self.engine.oci_bundle(&self.record.id).join(SECRETS);
        rootfs::mount_secrets_tmpfs(&folder).map_err(EngineError::file("failed to mount", &folder))?;
        let shared_dir = folder.join(SHARED_DIR);
        let can_share = self.can_share_mount(root);
        for (index, file) in self.files.iter().enumerate().filter(|(_, file)| variable_of(file).is_none()) {
            let relative = file.target.strip_prefix(DEFAULT_DIR).ok().filter(|path| can_share && has_only_names(path));
            let path = relative.map_or_else(|| folder.join(index.to_string()), |relative| shared_dir.join(relative));
            create_parent_dirs(&path, &folder)
                .and_then(|()| write(&path, file))
                .map_err(EngineError::file("failed to write", &path))?;
            if relative.is_none() {
                self.mounts.push(SpecMount::bind(&file.target, path, "rprivate", true));
            }
        }
        if shared_dir.exists() {
            let read_only = self.record.host_config.readonly_rootfs;
            self.mounts.push(SpecMount::bind(DEFAULT_DIR, shared_dir, "rprivate", read_only));
            if !read_only {
                self.sealed.push(DEFAULT_DIR.to_owned());
            }
        }
        Ok(())
    }

    /// Returns whether all secrets in the usual directory can share one mount. Each file is then made read-only, and
    /// the rest of the directory is as writable as the root. libcontainer takes many times as long for a mount per
    /// file. Impossible if the image or the user already has something there.
    fn can_share_mount(&self, root: &RootDir) -> bool {
        let default_dir = Path::new(DEFAULT_DIR);
        let tmpfs = self.record.host_config.tmpfs.keys().map(Path::new);
        let mut mounted = self.mounts.iter().map(|m| m.destination.as_path()).chain(tmpfs);
        self.seals && !mounted.any(|m| m.starts_with(default_dir)) && root.is_vacant(default_dir)
    }
}

/// Returns the name of the variable that a secret is, in place of a file.
pub(super) fn variable_of(file: &TaskFile) -> Option<&str> {
    skep_model::deploys::stack::variables::name_at(file.target.to_str()?)
}

/// Returns whether the path has only names, so that it cannot lead elsewhere.
fn has_only_names(path: &Path) -> bool {
    path.components().next().is_some() && path.components().all(|c| matches!(c, Component::Normal(_)))
}

/// Creates the directories from `folder` down to `path`, accessible to all users whatever the daemon's umask is.
fn create_parent_dirs(path: &Path, folder: &Path) -> std::io::Result<()> {
    for parent in path.ancestors().skip(1).take_while(|parent| *parent != folder) {
        std::fs::create_dir_all(parent)?;
        std::fs::set_permissions(parent, std::fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}

fn write(path: &Path, file: &TaskFile) -> std::io::Result<()> {
    std::fs::write(path, &file.data.0)?;
    chown(path, Some(file.uid), Some(file.gid))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(file.mode & 0o7777))
}
