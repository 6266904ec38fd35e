//! Kubernetes storage: `PersistentVolumeClaims`, `PersistentVolumes` and `StorageClasses`, implemented with skep's
//! volumes (ADR 0027).
//!
//! A pod's template names only the claim, and not the storage behind it (module `mounts`). The modules `claims` and
//! `binding` compile the claim to a `VolumeClaim`, a record of where the data is. The swarm's leader reads that record
//! when it chooses a node for the pod.

mod binding;
mod claims;
mod classes;
mod copies;
mod drain;
mod mounts;
mod sets;
mod sources;
mod volumes;

pub(crate) use self::claims::Claims;
pub(crate) use self::classes::StorageClasses;
pub(crate) use self::copies::warn_of_mixed_copies;
pub(crate) use self::drain::{is_leaving, leaves_with_its_data, stopped_by_eviction};
pub(crate) use self::mounts::{are_for_many, claim_mount, nfs_mount, template_mount};
pub(crate) use self::sets::{CLAIM_FIELDS, reconcile_claims, release_claims, sets_without_claims};
pub(crate) use self::volumes::PersistentVolumes;

pub(crate) const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";
const CLASSES: &str = "storageclasses";
