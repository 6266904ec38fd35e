//! User namespaces of containers (ADR 0046). Chooses the range of host user ids that a container gets, and makes
//! idmapped mounts, so that files on disk keep the ids that the container sees.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::CWD;
use rustix::mount::{MoveMountFlags, OpenTreeFlags};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::error::{EngineError, Result};
use crate::sys::user_namespace;

/// Number of ids in a container.
const IDS: u32 = 65_535;
/// The ranges lie above those of `/etc/subuid` and systemd, and below 2^31.
const FIRST_RANGE: u32 = 0x7000_0000;
const RANGES: u32 = 4000;

/// Returns the first id of the range for `owner`. `taken` has the owners of the ranges that are in use.
pub(crate) fn choose_range(owner: &str, taken: &BTreeMap<u32, String>) -> Option<u32> {
    // A service mostly gets the same range again, so that what its pod keeps in memory stays its own.
    let hash = Sha256::digest(owner);
    let preferred = u32::from(u16::from_be_bytes([hash[0], hash[1]]));
    let mut ranges = (0..RANGES).map(|step| FIRST_RANGE + (preferred + step) % RANGES * (IDS + 1));
    let own = taken.iter().find(|(_, holder)| *holder == owner).map(|(first, _)| *first);
    own.or_else(|| ranges.find(|first| !taken.contains_key(first)))
}

/// Makes the namespace for a container's processes.
pub(crate) fn create(first_id: u32) -> io::Result<OwnedFd> {
    user_namespace::create(&format!("0 {first_id} {IDS}"))
}

/// Turns the ids of a user or a device in a runtime spec into the host's.
pub(crate) fn shift_ids(object: &mut Value, first_id: u32) -> Result<()> {
    let shift = |id: &mut Value| {
        let inside = id.as_u64().unwrap_or(0);
        if inside >= IDS.into() {
            return Err(EngineError::Invalid(format!(
                "the id {inside} is not in a user namespace: use one below {IDS}"
            )));
        }
        *id = (inside + u64::from(first_id)).into();
        Ok(())
    };
    shift(&mut object["uid"])?;
    shift(&mut object["gid"])?;
    object.get_mut("additionalGids").and_then(Value::as_array_mut).into_iter().flatten().try_for_each(shift)
}

/// Gives a new tmpfs or devpts to the container's root, or to the owner that its options name.
pub(crate) fn shift_options(options: &mut Vec<Value>, first_id: u32) {
    for key in ["uid=", "gid="] {
        let id_in = |option: &Value| option.as_str()?.strip_prefix(key)?.parse::<u16>().ok();
        let inside = options.iter().find_map(id_in).unwrap_or(0);
        options.retain(|option| id_in(option).is_none());
        options.push(format!("{key}{}", first_id + u32::from(inside)).into());
    }
}

/// A folder with mounts through which the files of root on the disk belong to the container's root.
pub(crate) struct ShiftedMounts {
    folder: PathBuf,
    namespace: OwnedFd,
    count: usize,
}

impl ShiftedMounts {
    /// The caller unmounts `folder`.
    pub(crate) fn open(folder: PathBuf, first_id: u32) -> io::Result<Self> {
        crate::rootfs::mount_secrets_tmpfs(&folder)?;
        // overlayfs and the runtime make files as the host's root, which needs an id on the disk, too.
        let namespace = user_namespace::create(&format!("0 {first_id} {IDS}\n{IDS} 0 1"))?;
        Ok(Self { folder, namespace, count: 0 })
    }

    pub(crate) fn add(&mut self, source: &Path, is_recursive: bool) -> io::Result<PathBuf> {
        let mut flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        flags.set(OpenTreeFlags::AT_RECURSIVE, is_recursive);
        let tree = rustix::mount::open_tree(CWD, source, flags)?;
        user_namespace::map_owners(tree.as_fd(), self.namespace.as_fd())?;
        self.count += 1;
        let target = self.folder.join(self.count.to_string());
        if source.is_dir() {
            std::fs::create_dir(&target)?
        } else {
            std::fs::write(&target, "")?
        }
        rustix::mount::move_mount(tree, "", CWD, &target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
        Ok(target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_keeps_its_range_and_shares_it_with_no_other() {
        let mut taken = BTreeMap::new();
        for owner in (0..500).map(|number| number.to_string()) {
            let first = choose_range(&owner, &taken).unwrap();
            assert_eq!(taken.insert(first, owner.clone()), None);
            assert_eq!(choose_range(&owner, &taken), Some(first));
        }
    }
}
