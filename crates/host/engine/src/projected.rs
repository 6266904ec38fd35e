//! Writes a projected volume: a folder whose files are all replaced in one atomic step. It has Kubernetes' layout,
//! because programs watch that layout for changes.
//!
//! ```text
//!   ..4f1c…/app.conf                 one version, named after a digest of its files
//!   ..data   -> ..4f1c…              replaced by a rename
//!   app.conf -> ..data/app.conf
//! ```
//!
//! Containers mount it read-only, so its links can be trusted.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::{Component, Path};

use sha2::{Digest, Sha256};
use skep_model::kubernetes::pod_setup::ProjectedFiles;

const DATA: &str = "..data";
const NEXT_DATA: &str = "..data_tmp";

pub(crate) fn is_written(folder: &Path) -> bool {
    folder.join(DATA).is_symlink()
}

/// Changes nothing if the folder has these files, and completes a write that was interrupted.
pub(crate) fn write(folder: &Path, files: &ProjectedFiles, group: Option<u32>) -> io::Result<()> {
    let visible = files.keys().map(|path| first_name(path)).collect::<io::Result<BTreeSet<&str>>>()?;
    let version = version_name(folder, files);
    if fs::read_link(folder.join(DATA)).ok().as_deref() != Some(Path::new(&version)) {
        let path = folder.join(&version);
        let _ = fs::remove_dir_all(&path);
        write_version(&path, files, group).inspect_err(|_| _ = fs::remove_dir_all(&path))?;
        let _ = fs::remove_file(folder.join(NEXT_DATA));
        symlink(&version, folder.join(NEXT_DATA))?;
        fs::rename(folder.join(NEXT_DATA), folder.join(DATA))?;
    }
    for name in visible.iter().filter(|name| folder.join(name).symlink_metadata().is_err()) {
        symlink(Path::new(DATA).join(name), folder.join(name))?;
    }
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // Other entries are the places of nested mounts.
        let is_ours = name.starts_with("..") || entry.file_type()?.is_symlink();
        if is_ours && name != DATA && name != version && !visible.contains(name.as_str()) {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// Refuses a path that leads out of the folder, or into its own entries.
fn first_name(path: &str) -> io::Result<&str> {
    let stays_inside =
        Path::new(path).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    let first = path.split('/').find(|name| !matches!(*name, "" | "."));
    first
        .filter(|name| stays_inside && !name.starts_with(".."))
        .ok_or_else(|| io::Error::other(format!("invalid path {path:?}")))
}

fn version_name(folder: &Path, files: &ProjectedFiles) -> String {
    let mut digest = Sha256::new_with_prefix(folder.as_os_str().as_encoded_bytes());
    for (path, (mode, bytes)) in files {
        digest.update(format!("{path:?} {mode} {} ", bytes.0.len()));
        digest.update(&bytes.0);
    }
    format!("..{}", hex::encode(&digest.finalize()[..12]))
}

fn write_version(version: &Path, files: &ProjectedFiles, group: Option<u32>) -> io::Result<()> {
    let set_access = |path: &Path, mode: u32| {
        chown(path, None, group)?;
        fs::set_permissions(path, Permissions::from_mode(if group.is_some() { mode | 0o440 } else { mode }))
    };
    // Nobody may enter it before its files have their modes.
    fs::create_dir(version)?;
    set_access(version, 0o700)?;
    for (path, (mode, bytes)) in files {
        let path = version.join(path);
        for parent in path.ancestors().skip(1).take_while(|parent| *parent != version) {
            fs::create_dir_all(parent)?;
            set_access(parent, 0o755)?;
        }
        fs::write(&path, &bytes.0)?;
        set_access(&path, mode & 0o777)?;
    }
    set_access(version, 0o755)
}
