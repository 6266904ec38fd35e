//! Finds the devices and addresses of this host, for the scheduler.

use std::collections::{BTreeSet, VecDeque};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use skep_engine::Engine;
use skep_model::nodes::inventory::{Inventory, MAX_REPORTED, is_reported};
use skep_net::Net;

/// Blocks.
pub(super) fn read(engine: &Engine, net: &Net) -> Inventory {
    Inventory {
        devices: devices(),
        cdi_devices: engine.cdi_devices().into_iter().take(MAX_REPORTED).collect(),
        addresses: net.host_addresses().into_iter().take(MAX_REPORTED).collect(),
    }
}

/// Reads /dev level by level, so that the limit cuts off only the deepest paths. Links to folders are not followed.
fn devices() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut folders = VecDeque::from([PathBuf::from("/dev")]);
    while let Some(folder) = folders.pop_front() {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = entry.path();
            let Some(text) = path.to_str().filter(|text| is_reported(text)) else { continue };
            if found.len() == MAX_REPORTED {
                return found;
            }
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push_back(path);
            } else if is_device_for_tasks(&path) {
                found.insert(text.to_owned());
            }
        }
    }
    found
}

/// The devices of replicated volumes come and go, and each change of the report reopens the host's session.
fn is_device_for_tasks(path: &Path) -> bool {
    path.metadata().is_ok_and(|of| of.file_type().is_char_device() || of.file_type().is_block_device())
        && !path.canonicalize().is_ok_and(|device| skep_drbd::is_device_of_a_copy(&device))
}
