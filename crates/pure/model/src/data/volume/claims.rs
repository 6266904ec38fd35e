//! The compiled form of a Kubernetes `PersistentVolumeClaim`.
//!
//! A pod's template always mounts a volume that is named after the claim, regardless of the storage that the claim is
//! bound to. So a claim can be created or bound later than its pods. Before a host is told to run the pod,
//! [`VolumeClaim::bind`] turns that mount into a mount of the bound storage.

use serde::{Deserialize, Serialize};

use crate::Labels;
use crate::kubernetes::pod_identity::PodNaming;
use crate::kubernetes::scheduling::NodeChoice;
use crate::services::task::{BindOptions, Mount, MountKind, TaskSpec, VolumeOptions};

/// Stands for a StatefulSet's ordinal in the source of a claim's mount.
pub const ORDINAL: &str = "{{.Task.Slot}}";

/// Neither a namespace nor a claim has an underscore in its name, so no two claims have the same volume.
const SEPARATOR: &str = "_pvc.";

/// The resource that is named by [`volume_name`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeClaim {
    pub backing: Backing,
    /// The nodes that can reach the data.
    pub nodes: NodeChoice,
    pub is_for_one_pod: bool,
    /// The labels that its class adds to each mount of its own volume, such as the number of copies.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Backing {
    /// Only an admin's claim takes a PersistentVolume that is not reserved for it.
    Pending { reason: String, is_of_admin: bool },
    /// The volume of the claim's name, which has a home.
    Own { outlives_claim: bool },
    /// A folder of one host. The marker volume has the home.
    Folder { path: String, is_created: bool, marker: String },
    /// A file server, which each host mounts as a local volume with these options.
    Share { volume: String, options: Labels, is_read_only: bool },
}

pub fn volume_name(namespace: &str, claim: &str) -> String {
    format!("{namespace}{SEPARATOR}{claim}")
}

/// Returns the namespace and the claim.
pub fn split_volume_name(name: &str) -> Option<(&str, &str)> {
    name.split_once(SEPARATOR)
}

impl VolumeClaim {
    /// Points a mount of the claim's volume to the data.
    pub fn bind(&self, mount: &mut Mount) {
        match &self.backing {
            Backing::Pending { .. } => {}
            Backing::Own { .. } => mount.volume.get_or_insert_default().labels.extend(self.labels.clone()),
            Backing::Folder { path, is_created, .. } => {
                mount.kind = MountKind::Bind;
                mount.source.clone_from(path);
                mount.volume = None;
                mount.bind = Some(BindOptions { create_mountpoint: *is_created, ..BindOptions::default() });
            }
            Backing::Share { volume, options, is_read_only } => {
                mount.source.clone_from(volume);
                mount.read_only |= is_read_only;
                let driver = Some(("local".to_owned(), options.clone()));
                mount.volume = Some(VolumeOptions { no_copy: true, driver, ..VolumeOptions::default() });
            }
        }
    }
}

impl TaskSpec {
    /// Returns the name of the claim's volume, if this mount of the template is that of a claim.
    pub fn claimed_volume(&self, mount: &Mount, slot: Option<u64>) -> Option<String> {
        let identity = self.pod.as_ref()?.identity.as_ref()?;
        let (namespace, _) = split_volume_name(&mount.source)?;
        if mount.kind != MountKind::Volume || namespace != identity.namespace {
            return None;
        }
        Some(match (&identity.naming, slot) {
            (PodNaming::Ordinal { first, .. }, Some(slot)) => {
                mount.source.replace(ORDINAL, &first.saturating_add(slot.saturating_sub(1)).to_string())
            }
            _ => mount.source.clone(),
        })
    }

    pub fn claimed_volumes(&self, slot: Option<u64>) -> impl Iterator<Item = String> {
        self.mounts().filter_map(move |mount| self.claimed_volume(mount, slot))
    }
}
