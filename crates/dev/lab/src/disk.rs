//! Disks for the hosts of a *lab* (a test cluster on one machine). Each disk is a file system with a size limit, so a
//! test can fill it safely. A disk outlives its host, and is removed with the lab.
//!
//! There are two kinds of disk. A tmpfs keeps everything that was written. An ext4 on a loop device loses unsynced
//! writes in a simulated power failure.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::{major, minor};

use crate::state::{DiskType, HostPaths};
use crate::{LabError, Result, file, sys, within};

/// Time limit for the kernel to release the loop device of an unmounted disk.
const RELEASE_DEADLINE: Duration = Duration::from_secs(20);

/// Mounts an empty disk at the host's data root.
pub(crate) fn make(paths: &HostPaths, disk_type: DiskType, size_bytes: u64) -> Result<()> {
    let folder = &paths.data;
    fs::create_dir_all(folder).map_err(file("cannot create", folder))?;
    match disk_type {
        DiskType::Tmpfs => {
            let options = format!("size={size_bytes},mode=0755");
            mount(Some("skep-lab"), folder, Some("tmpfs"), MsFlags::empty(), Some(options.as_str()))
                .map_err(|e| file("cannot mount a disk at", folder)(e.into()))
        }
        DiskType::Ext4 => {
            let image = &paths.disk_image;
            File::create(image).and_then(|made| made.set_len(size_bytes)).map_err(file("cannot create", image))?;
            // No blocks are reserved for root, so that the size is what the daemon can fill.
            let options = ["-q", "-F", "-b", "4096", "-m", "0", "-E", "lazy_itable_init=1,lazy_journal_init=1"];
            run(Command::new("mkfs.ext4").args(options).arg(image), "e2fsprogs")?;
            attach(paths)
        }
    }
}

/// Mounts the host's ext4, unless it is mounted or the host has none. The kernel replays the journal, as at a boot.
pub(crate) fn attach(paths: &HostPaths) -> Result<()> {
    if !paths.disk_image.exists() || open_own(paths).is_some() {
        return Ok(());
    }
    // With the old device, the mount would be of the file system that was shut down.
    if !is_released(&paths.disk_image) {
        return Err(LabError::DiskBusy(paths.data.clone()));
    }
    fs::create_dir_all(&paths.data).map_err(file("cannot create", &paths.data))?;
    let options = ["-t", "ext4", "-o", "loop,noinit_itable"];
    run(Command::new("mount").args(options).arg(&paths.disk_image).arg(&paths.data), "mount")
}

/// Stops the host's ext4 at once: data and journal entries that are still in memory never reach the disk.
pub(crate) fn cut_power(paths: &HostPaths) -> Result<()> {
    let Some(root) = open_own(paths) else { return Ok(()) };
    sys::shut_down_file_system(&root).map_err(file("cannot cut the power of the disk at", &paths.data))
}

/// Unmounts the disk, if there is one, and waits until its loop device is free.
pub(crate) fn detach(paths: &HostPaths) {
    let _ = umount2(&paths.data, MntFlags::MNT_DETACH);
    // Every host that started later has a copy of the mount. Removing the mount point unmounts the copies.
    let _ = fs::remove_dir(&paths.data);
    is_released(&paths.disk_image);
}

/// Opens the data root, but only if it is on a loop device whose file is this host's image. The check is made on the
/// open folder, so that a shutdown through it cannot hit another file system, whatever is mounted meanwhile.
fn open_own(paths: &HostPaths) -> Option<File> {
    let image = fs::canonicalize(&paths.disk_image).ok()?;
    let root = File::open(&paths.data).ok()?;
    let device = root.metadata().ok()?.dev();
    let in_sysfs = format!("/sys/dev/block/{}:{}", major(device), minor(device));
    (backing_file(Path::new(&in_sysfs))? == image).then_some(root)
}

/// File behind a block device in sysfs; `None` unless it is a loop device in use.
fn backing_file(device: &Path) -> Option<PathBuf> {
    let text = fs::read_to_string(device.join("loop/backing_file")).ok()?;
    Some(text.trim_end_matches('\n').into())
}

/// Waits until no loop device uses the image.
fn is_released(image: &Path) -> bool {
    let Ok(image) = fs::canonicalize(image) else { return true };
    within(RELEASE_DEADLINE, || {
        let mut devices = fs::read_dir("/sys/block").into_iter().flatten().flatten();
        !devices.any(|device| backing_file(&device.path()).as_ref() == Some(&image))
    })
}

fn run(command: &mut Command, package: &str) -> Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let what = format!("cannot run {program} for an ext4 disk: install the package {package}");
    let output = command.output().map_err(|source| LabError::Io { what, source })?;
    if output.status.success() {
        return Ok(());
    }
    let source = io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    Err(LabError::Io { what: format!("{program} failed for an ext4 disk"), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only looks: a failure of this test must not shut anything down.
    #[test]
    fn a_data_root_without_its_disk_is_not_taken_for_the_disk() {
        let root = std::env::temp_dir().join(format!("skep-lab-disk-{}", std::process::id()));
        let paths = HostPaths::new(&root, "lab", "node1");
        fs::create_dir_all(&paths.data).unwrap();
        let without_image = open_own(&paths);
        fs::write(&paths.disk_image, "").unwrap();
        let with_image = open_own(&paths);
        fs::remove_dir_all(&root).unwrap();
        assert!(without_image.is_none() && with_image.is_none());
    }
}
