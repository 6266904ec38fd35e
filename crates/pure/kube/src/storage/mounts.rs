//! Builds the swarm mounts for a pod's `PersistentVolumeClaims` and NFS volumes. These mounts have only a source: the
//! caller sets the target path in the container.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::data::volume::claims::{ORDINAL, split_volume_name, volume_name};
use skep_model::data::volume_owner::CONFINED_LABEL;
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::names::is_volume_name;
use skep_model::services::task::{Mount, TaskSpec, VolumeOptions};
use skep_model::{Labels, STACK_LABEL};

use super::{CLAIMS, sources};
use crate::json::Json;
use crate::write::Write;

/// With the namespace it must fit into the name of a folder.
const MAX_CLAIM_NAME: usize = 180;

pub(super) fn check_name(write: &Write<'_>, field: &str, claim: &str) -> Result<(), Status> {
    let is_valid =
        (1..=MAX_CLAIM_NAME).contains(&claim.len()) && is_volume_name(&volume_name(&write.name.namespace, claim));
    if is_valid {
        return Ok(());
    }
    Err(write
        .invalid(field, format!("{claim:?}: a claim's name has up to {MAX_CLAIM_NAME} letters, digits, '-' and '.'")))
}

pub(crate) fn claim_mount(write: &Write<'_>, claim: &str) -> Result<Mount, Status> {
    check_name(write, "persistentVolumeClaim.claimName", claim)?;
    Ok(mount_of(&write.name.namespace, claim))
}

pub(crate) fn template_mount(write: &Write<'_>, template: &Value, naming: &PodNaming) -> Result<Mount, Status> {
    let PodNaming::Ordinal { prefix, .. } = naming else {
        return Err(Status::internal("only a StatefulSet has templates of claims"));
    };
    let stem = format!("{}-{prefix}", template.name());
    check_name(write, "spec.volumeClaimTemplates.metadata.name", &stem)?;
    Ok(mount_of(&write.name.namespace, &format!("{stem}-{ORDINAL}")))
}

/// The labels make a host refuse a volume that another stack has made under this name.
fn mount_of(namespace: &str, claim: &str) -> Mount {
    let labels = Labels::from([(STACK_LABEL.into(), namespace.into()), (CONFINED_LABEL.into(), "true".into())]);
    let volume = VolumeOptions { no_copy: true, labels, ..VolumeOptions::default() };
    Mount { source: volume_name(namespace, claim), volume: Some(volume), ..Mount::default() }
}

pub(crate) fn nfs_mount(write: &Write<'_>, nfs: &Value) -> Result<Mount, Status> {
    let (source, options) = sources::nfs_volume(write, "nfs", nfs, &[])?;
    let volume = VolumeOptions { no_copy: true, driver: Some(("local".into(), options)), ..VolumeOptions::default() };
    Ok(Mount { source, read_only: nfs["readOnly"].is_true(), volume: Some(volume), ..Mount::default() })
}

/// Whether the pods write to claims that they have in common, and each of those is ReadWriteMany.
pub(crate) fn are_for_many(write: &Write<'_>, template: &TaskSpec) -> bool {
    let written = template.mounts().filter(|mount| !mount.read_only && !mount.source.contains(ORDINAL));
    let volumes = Vec::from_iter(written.filter_map(|mount| template.claimed_volume(mount, None)));
    let is_for_many = |volume: &String| {
        let claim = split_volume_name(volume).and_then(|(namespace, name)| write.document(CLAIMS, namespace, name));
        claim.is_some_and(|claim| claim["spec"]["accessModes"].items().iter().any(|mode| mode == "ReadWriteMany"))
    };
    !volumes.is_empty() && volumes.iter().all(is_for_many)
}
