//! The kind `PersistentVolume`. An admin can write such objects, and skep also shows a computed `PersistentVolume` for
//! each claim that has a provisioned volume.

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::data::volume::Volume;
use skep_model::data::volume::claims::{Backing, VolumeClaim, split_volume_name};
use skep_model::kubernetes::{ObjectName, WriteCount};
use skep_model::resource::{ONLY, Resource, Stored};
use skep_store::View;

use super::binding::{class_of, reference_to};
use super::claims::{modes_cell, phase_cell};
use super::classes::{PROVISIONER, retry_pending};
use super::sources::{self, SOURCES};
use super::{CLAIMS, VOLUMES};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;
use crate::{documents, meta};

const POLICY: &str = "persistentVolumeReclaimPolicy";

const SPEC_FIELDS: Fields = &[
    (
        "accessModes capacity claimRef storageClassName nodeAffinity mountOptions nfs hostPath.path local.path",
        Use::Done,
    ),
    ("hostPath.type", Use::Only(&["Directory", "DirectoryOrCreate"], "use a hostPath volume in the pod")),
    ("local.fsType", Use::NoEffect("the path must be a folder, so mount the disk on its host")),
    (POLICY, Use::NoEffect("skep never deletes a folder that it has not made")),
    ("volumeMode", Use::Only(&["Filesystem"], "volumes are folders")),
    ("csi volumeAttributesClassName", Use::Refused("skep has no CSI: use a claim alone, or nfs, local or hostPath")),
    (
        "awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume flocker gcePersistentDisk glusterfs iscsi \
         photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos vsphereVolume",
        Use::Refused("mount it on a host, and use local or hostPath"),
    ),
];

pub(crate) struct PersistentVolumes;

/// The claim that a PersistentVolume is bound to.
fn holder(view: &View, volume: &Value) -> Option<ObjectName> {
    let reference = &volume["spec"]["claimRef"];
    let name = ObjectName::new(CLAIMS, reference["namespace"].text(), reference["name"].text());
    (reference["uid"] == view.document(&name)?.spec.uid).then_some(name)
}

fn of_claim(view: &View, compiled: &Stored<'_, VolumeClaim>) -> Option<Value> {
    let Backing::Own { outlives_claim } = compiled.spec.backing else { return None };
    let (namespace, name) = split_volume_name(compiled.name)?;
    let document = view.document(&ObjectName::new(CLAIMS, namespace, name))?;
    let claim = documents::parse(document.spec)?;
    let record = view.get::<Volume>(compiled.name);
    let index =
        record.as_ref().map_or(0, |record| record.meta.version).max(compiled.meta.version).max(document.meta.version);

    let name = claim["spec"]["volumeName"].text();
    let mut volume = meta::derived(VOLUMES, "", name, name, compiled.meta.created_at, index);
    volume["metadata"]["annotations"] = json!({"pv.kubernetes.io/provisioned-by": PROVISIONER});
    volume["spec"] = json!({
        "capacity": claim["spec"]["resources"]["requests"],
        "accessModes": claim["spec"]["accessModes"],
        "claimRef": reference_to(&claim),
        "flexVolume": {"driver": PROVISIONER, "options": {"name": compiled.name}},
        POLICY: if outlives_claim { "Retain" } else { "Delete" },
        "storageClassName": class_of(&claim),
        "volumeMode": "Filesystem",
    });
    if let Some(home) = record.and_then(|record| view.node(record.status.home.node()?)) {
        let at_home = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [home.kubernetes_name()]});
        volume["spec"]["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [at_home]}]}});
    }
    volume["status"] = json!({"phase": "Bound"});
    Some(volume)
}

fn claim_cell(volume: &Value) -> Value {
    let claim = &volume["spec"]["claimRef"];
    claim["name"].as_str().map_or_else(String::new, |name| format!("{}/{name}", claim["namespace"].text())).into()
}

impl Kind for PersistentVolumes {
    fn resource(&self) -> &'static str {
        VOLUMES
    }

    fn fields(&self) -> Fields {
        &[("spec", Use::Like(SPEC_FIELDS))]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        write.needs_admin("a PersistentVolume");
        sources::of(write, object)?;
        let Some((old, claim)) = old.and_then(|old| Some((old, holder(write.view, old)?))) else {
            retry_pending(write);
            return Ok(());
        };
        let fixed = format!("it cannot change while the claim {}/{} has the volume", claim.namespace, claim.name);
        if let Some(key) =
            SOURCES.into_iter().chain(["nodeAffinity"]).find(|key| old["spec"][*key] != object["spec"][*key])
        {
            return Err(write.invalid(format!("spec.{key}"), fixed));
        }
        if object["spec"]["claimRef"].is_object() && claim_cell(object) != claim_cell(old) {
            return Err(write.invalid("spec.claimRef", fixed));
        }
        object["spec"]["claimRef"] = old["spec"]["claimRef"].clone();
        write.recompile(claim);
        Ok(())
    }

    fn is_in_use(&self, view: &View, object: &Value) -> bool {
        holder(view, object).is_some()
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        let (phase, index) = match holder(view, object) {
            Some(_) => ("Bound", 0),
            None if object["spec"]["claimRef"]["uid"].text().is_empty() => ("Available", 0),
            // The claim's deletion has left no other trace.
            None => ("Released", view.get::<WriteCount>(ONLY).map_or(0, |count| count.meta.version)),
        };
        object["status"] = json!({"phase": phase});
        index
    }

    fn derived(&self, view: &View, _scope: Scope<'_>) -> Vec<Value> {
        view.all::<VolumeClaim>().filter_map(|compiled| of_claim(view, &compiled)).collect()
    }

    fn edit_derived(&self, write: &mut Write<'_>, object: &Value, old: &Value) -> Result<(), Status> {
        write.needs_admin("a PersistentVolume");
        let outlives_claim = object["spec"][POLICY] != "Delete";
        let mut allowed = old.clone();
        allowed["spec"][POLICY] = if outlives_claim { "Retain" } else { "Delete" }.into();
        let view = write.view;
        let compiled = view.get::<VolumeClaim>(old["spec"]["flexVolume"]["options"]["name"].text());
        let Some(compiled) = compiled.filter(|_| allowed == *object) else {
            return Err(write.forbidden(format!("it follows its claim: only {POLICY} can change, to Retain or Delete")));
        };
        let spec = VolumeClaim { backing: Backing::Own { outlives_claim }, ..compiled.spec.clone() };
        write.change(view.put(Resource::new(compiled.name, spec).owned_by(compiled.owner.cloned())));
        Ok(())
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column {
                name: "Capacity",
                is_wide: false,
                cell: |volume, _| volume["spec"]["capacity"]["storage"].clone(),
            },
            Column { name: "Access Modes", is_wide: false, cell: |volume, _| modes_cell(&volume["spec"]) },
            Column { name: "Reclaim Policy", is_wide: false, cell: |volume, _| volume["spec"][POLICY].clone() },
            Column { name: "Status", is_wide: false, cell: |volume, _| phase_cell(volume) },
            Column { name: "Claim", is_wide: false, cell: |volume, _| claim_cell(volume) },
            Column { name: "StorageClass", is_wide: false, cell: |volume, _| class_of(volume).unwrap_or("").into() },
            Column { name: "VolumeMode", is_wide: true, cell: |volume, _| volume["spec"]["volumeMode"].clone() },
        ]
    }
}
