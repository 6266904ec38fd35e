//! Binds a `PersistentVolumeClaim` to a `PersistentVolume` that fits, or else provisions a new volume for it.

use serde_json::{Value, json};
use skep_kubeapi::{Status, quantity};
use skep_model::STACK_LABEL;
use skep_model::data::volume::Volume;
use skep_model::data::volume::claims::{Backing, VolumeClaim, volume_name};
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::scheduling::NodeChoice;
use skep_store::View;

use super::classes::{self, NO_PROVISIONER, PROVISIONER};
use super::{VOLUMES, sources};
use crate::json::Json;
use crate::write::Write;
use crate::{meta, selectors};

/// The older way to name a class.
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// The class of a claim or a PersistentVolume. An empty name asks for no class, and `None` for the default.
pub(super) fn class_of(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][CLASS_ANNOTATION].as_str().or(object["spec"]["storageClassName"].as_str())
}

pub(super) fn volume_of(claim: &Value) -> String {
    volume_name(claim.namespace(), claim.name())
}

pub(super) fn reference_to(claim: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "namespace": claim.namespace(),
        "name": claim.name(),
        "uid": claim["metadata"]["uid"],
    })
}

/// Fills in the claim's class and PersistentVolume. A claim that is bound stays so.
pub(super) fn bind(write: &mut Write<'_>, claim: &mut Value) -> Result<(Backing, NodeChoice), Status> {
    let is_of_admin = match write.view.get::<VolumeClaim>(&volume_of(claim)).map(|stored| stored.spec) {
        None => write.is_by_admin,
        Some(VolumeClaim { backing: Backing::Pending { is_of_admin, .. }, .. }) => *is_of_admin,
        Some(bound) => {
            // The options of a file server may have changed.
            let volume = write.document(VOLUMES, "", claim["spec"]["volumeName"].text());
            let unchanged = || Ok((bound.backing.clone(), bound.nodes.clone()));
            return volume.map_or_else(unchanged, |volume| sources::of(write, &volume));
        }
    };
    if class_of(claim).is_none()
        && let Some(name) = classes::default_name(write)
    {
        claim["spec"]["storageClassName"] = name.into();
    }

    let fitting = write.documents(VOLUMES, None).into_iter().filter(|volume| fits(volume, claim, is_of_admin));
    if let Some(mut volume) = fitting.min_by_key(|volume| (!is_reserved(volume), capacity(volume))) {
        claim["spec"]["volumeName"] = volume.name().into();
        volume["spec"]["claimRef"] = reference_to(claim);
        let source = sources::of(write, &volume)?;
        write.objects.insert(ObjectName::new(VOLUMES, "", volume.name()), Some(volume));
        return Ok(source);
    }
    let backing = match provisioning_class(write, claim) {
        Ok(class) => {
            claim["spec"]["volumeName"] = format!("pvc-{}", claim["metadata"]["uid"].text()).into();
            Backing::Own { outlives_claim: class["reclaimPolicy"] != "Delete" }
        }
        Err(mut reason) => {
            if !is_of_admin {
                reason += "; no admin made this claim, so it takes only a PersistentVolume whose claimRef names it";
            }
            Backing::Pending { reason, is_of_admin }
        }
    };
    Ok((backing, NodeChoice::default()))
}

fn is_reserved(volume: &Value) -> bool {
    !volume["spec"]["claimRef"]["name"].text().is_empty()
}

fn capacity(volume: &Value) -> Option<i64> {
    quantity::units(&volume["spec"]["capacity"]["storage"])
}

fn fits(volume: &Value, claim: &Value, is_of_admin: bool) -> bool {
    let (offered, wanted) = (&volume["spec"], &claim["spec"]);
    let is_named = wanted["volumeName"] == volume.name();
    let is_open = if is_reserved(volume) {
        // The uid of an earlier claim keeps its data from the next.
        let holder = &offered["claimRef"];
        holder["namespace"] == claim.namespace() && holder["name"] == claim.name() && holder["uid"].text().is_empty()
    } else {
        let is_selected = selectors::from_json(&wanted["selector"]).matches(&volume["metadata"]["labels"].text_map());
        is_of_admin && (is_named || (is_selected && class_of(volume).unwrap_or("") == class_of(claim).unwrap_or("")))
    };
    is_open
        && !meta::is_terminating(volume)
        && (is_named || wanted["volumeName"].text().is_empty())
        && capacity(volume) >= quantity::units(&wanted["resources"]["requests"]["storage"])
        && wanted["accessModes"].items().iter().all(|mode| offered["accessModes"].items().contains(mode))
}

/// Returns the class that gives the claim a volume of its own, or the reason why none does.
fn provisioning_class(write: &Write<'_>, claim: &Value) -> Result<Value, String> {
    const NONE_FITS: &str = "no free PersistentVolume has its class, size, access modes and labels";
    let named = claim["spec"]["volumeName"].text();
    if named.starts_with("pvc-") && write.document(VOLUMES, "", named).is_none() {
        return Err(format!(
            "{named} was the volume of another claim: leave out spec.volumeName. A claim with the name of a deleted \
             one gets its data after `skep volume undo {}`",
            volume_name(claim.namespace(), "NAME")
        ));
    }
    if !named.is_empty() {
        return Err(format!("the PersistentVolume {named} is missing, taken, too small, or lacks an access mode"));
    }
    let name = class_of(claim).filter(|name| !name.is_empty()).ok_or(NONE_FITS)?;
    let class = classes::find(write, name).ok_or_else(|| {
        format!("the StorageClass {name} does not exist; an admin can create it with the provisioner {PROVISIONER}")
    })?;
    if class["provisioner"] == NO_PROVISIONER || !selectors::from_json(&claim["spec"]["selector"]).0.is_empty() {
        return Err(NONE_FITS.to_owned());
    }
    if is_of_docker(write.view, claim) {
        return Err(format!("a Docker service has the volume {}; give the claim another name", volume_of(claim)));
    }
    Ok(class)
}

/// Whether the volume of the claim's name was made by another stack, or is mounted by a service of Docker.
pub(super) fn is_of_docker(view: &View, claim: &Value) -> bool {
    let name = volume_of(claim);
    let is_foreign = |volume: &Volume| volume.labels.get(STACK_LABEL).is_none_or(|stack| stack != claim.namespace());
    let of_docker = view.services().filter(|service| service.spec.workload.is_none());
    view.get::<Volume>(&name).is_some_and(|stored| is_foreign(stored.spec))
        || of_docker.flat_map(|service| service.spec.task.mounts()).any(|mount| mount.source == name)
}
