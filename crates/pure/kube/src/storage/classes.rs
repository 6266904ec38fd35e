//! The kind `StorageClass`. In skep, classes differ only in their name, their reclaim policy, and the number of copies
//! that each of their volumes has.

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::data::volume::claims::{Backing, VolumeClaim, split_volume_name};
use skep_model::kubernetes::ObjectName;
use skep_store::{Format, View};

use super::{CLAIMS, CLASSES};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;
use crate::{documents, meta, namespaces};

const STANDARD: &str = "standard";
const REPLICATED: &str = "skep-replicated";
pub(super) const PROVISIONER: &str = "skep/volume";
pub(super) const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// The last four promise no more than a folder on one node, so skep stands in for them.
const PROVISIONERS: &[&str] = &[
    PROVISIONER,
    NO_PROVISIONER,
    "rancher.io/local-path",
    "k8s.io/minikube-hostpath",
    "microk8s.io/hostpath",
    "docker.io/hostpath",
];
const DEFAULT_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";

pub(crate) struct StorageClasses;

pub(super) fn find(write: &Write<'_>, name: &str) -> Option<Value> {
    write.document(CLASSES, "", name).or_else(|| built_in(write.view).into_iter().find(|class| class.name() == name))
}

/// The newest class that is marked as the default.
pub(super) fn default_name(write: &Write<'_>) -> Option<String> {
    let marked = write.documents(CLASSES, None).into_iter().filter(is_default);
    match marked.max_by_key(|class| meta::parse_time(&class["metadata"]["creationTimestamp"])) {
        Some(class) => Some(class.name().to_owned()),
        None => write.document(CLASSES, "", STANDARD).is_none().then(|| STANDARD.to_owned()),
    }
}

fn is_default(class: &Value) -> bool {
    class["metadata"]["annotations"][DEFAULT_ANNOTATION] == "true"
}

fn built_in(view: &View) -> Vec<Value> {
    let (created, index) = namespaces::origin(view, "");
    let class = |name: &str, seed: &str| {
        let mut class = meta::derived(CLASSES, "", name, seed, created, index);
        class["provisioner"] = PROVISIONER.into();
        class["reclaimPolicy"] = "Retain".into();
        class["volumeBindingMode"] = "Immediate".into();
        class["allowVolumeExpansion"] = true.into();
        class
    };
    let mut standard = class(STANDARD, "the built-in storage class");
    let has_no_rival = !documents::list(view, CLASSES, None).iter().any(is_default);
    standard["metadata"]["annotations"] = json!({DEFAULT_ANNOTATION: has_no_rival.to_string()});
    let mut replicated = class(REPLICATED, REPLICATED);
    replicated["parameters"] = json!({"copies": "2"});
    vec![standard, replicated]
}

/// Tries again to bind the claims that are pending, the oldest first.
pub(super) fn retry_pending(write: &mut Write<'_>) {
    let claims = write.view.all::<VolumeClaim>();
    let mut pending = Vec::from_iter(claims.filter(|claim| matches!(claim.spec.backing, Backing::Pending { .. })));
    pending.sort_by_key(|claim| claim.meta.created_at);
    for (namespace, name) in pending.iter().filter_map(|claim| split_volume_name(claim.name)) {
        write.recompile(ObjectName::new(CLAIMS, namespace, name));
    }
}

fn name_cell(class: &Value) -> Value {
    format!("{}{}", class.name(), if is_default(class) { " (default)" } else { "" }).into()
}

impl Kind for StorageClasses {
    fn resource(&self) -> &'static str {
        CLASSES
    }

    fn fields(&self) -> Fields {
        &[
            (
                "provisioner",
                Use::Only(PROVISIONERS, "skep has no CSI: use skep/volume, with the parameter copies to replicate"),
            ),
            ("reclaimPolicy", Use::Only(&["Retain", "Delete"], "use Retain or Delete")),
            ("volumeBindingMode", Use::NoEffect("a claim is bound at once, and its first pod chooses the node")),
            ("parameters.copies parameters.minCopies", Use::Only(&["1", "2"], "a volume has one or two copies")),
            ("allowVolumeExpansion", Use::NoEffect("a claim can always grow")),
            ("parameters.type", Use::NoEffect("a volume is a folder on its node's disk")),
            ("parameters mountOptions", Use::Refused("write a PersistentVolume for another disk or a file server")),
            ("allowedTopologies", Use::Refused("give the pods a node affinity, which their data follows")),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let is_replicated = object["parameters"]["copies"] == "2";
        if object["parameters"]["minCopies"] == "2" && !is_replicated {
            return Err(write.invalid("parameters.minCopies", "it needs the parameter copies: \"2\""));
        }
        if is_replicated && object["provisioner"] != PROVISIONER {
            return Err(write.invalid("parameters.copies", format!("it needs the provisioner {PROVISIONER}")));
        }
        // An older manager would bind its claims to one copy.
        if is_replicated && write.view.format() < Format::THIRD {
            return Err(write.forbidden("copies need release 0.3 of skep on every host: finish the upgrade first"));
        }
        write.needs_admin("a StorageClass");
        retry_pending(write);
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        write.needs_admin("a StorageClass");
        retry_pending(write);
        Ok(())
    }

    fn derived(&self, view: &View, _scope: Scope<'_>) -> Vec<Value> {
        built_in(view)
    }

    fn stores_edits(&self) -> bool {
        true
    }

    fn remove_derived(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        Err(write.forbidden(format!("it is built in: give another class the annotation {DEFAULT_ANNOTATION}")))
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column { name: "Name", is_wide: false, cell: |class, _| name_cell(class) },
            Column { name: "Provisioner", is_wide: false, cell: |class, _| class["provisioner"].clone() },
            Column { name: "ReclaimPolicy", is_wide: false, cell: |class, _| class["reclaimPolicy"].clone() },
            Column { name: "VolumeBindingMode", is_wide: false, cell: |class, _| class["volumeBindingMode"].clone() },
            Column {
                name: "AllowVolumeExpansion",
                is_wide: false,
                cell: |class, _| class["allowVolumeExpansion"].is_true().into(),
            },
        ]
    }
}
