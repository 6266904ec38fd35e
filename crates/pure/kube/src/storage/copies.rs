//! Converts a `StorageClass`'s parameters and a claim's requested size to the labels that ask for a replicated volume.

use serde_json::Value;
use skep_kubeapi::{Status, quantity};
use skep_model::Labels;
use skep_model::data::volume::Volume;
use skep_model::data::volume::claims::{Backing, VolumeClaim, volume_name};
use skep_model::data::volume::replication::labels::{COPIES_LABEL, MAX_BYTES, MIN_BYTES, MIN_COPIES_LABEL, SIZE_LABEL};

use super::binding::{class_of, volume_of};
use super::{CLAIMS, classes};
use crate::json::Json;
use crate::write::Write;

const REQUEST: &str = "spec.resources.requests.storage";

/// Returns the labels of a claim that has a volume of its own. They are empty for one copy.
pub(super) fn labels(write: &mut Write<'_>, claim: &Value) -> Result<Labels, Status> {
    // A bound claim keeps its copies, whatever becomes of its class.
    let mut labels = match write.view.get::<VolumeClaim>(&volume_of(claim)).map(|stored| stored.spec) {
        Some(VolumeClaim { backing: Backing::Own { .. }, labels, .. }) => labels.clone(),
        _ => of_class(write, claim),
    };
    if labels.is_empty() {
        let volume = write.view.get::<Volume>(&volume_of(claim));
        let is_converted = volume.is_some_and(|volume| volume.status.replication.requested.is_some());
        if is_converted {
            write
                .warn(format!("the size of the claim {} follows its workload's annotation {SIZE_LABEL}", claim.name()));
        }
        return Ok(labels);
    }
    let bytes = quantity::units(&claim["spec"]["resources"]["requests"]["storage"]).unwrap_or(i64::MAX).unsigned_abs();
    if bytes > MAX_BYTES {
        return Err(write.invalid(REQUEST, format!("a replicated volume has at most {}Gi", MAX_BYTES >> 30)));
    }
    let bytes = bytes.max(MIN_BYTES);
    let earlier = labels.insert(SIZE_LABEL.to_owned(), bytes.to_string());
    if earlier.and_then(|size| size.parse().ok()) > Some(bytes) {
        return Err(write.invalid(REQUEST, "a replicated volume cannot shrink: copy its data to a smaller claim"));
    }
    Ok(labels)
}

/// Warns of a pod that has claims with two copies beside claims with one. `templates` are those of a StatefulSet.
pub(crate) fn warn_of_mixed_copies(write: &mut Write<'_>, pod: &Value, templates: &[Value]) {
    let mut claims = templates.to_vec();
    for volume in pod["volumes"].items() {
        let name = volume["persistentVolumeClaim"]["claimName"].text();
        let compiled = write.view.get::<VolumeClaim>(&volume_name(&write.name.namespace, name));
        if compiled.is_some_and(|claim| !matches!(claim.spec.backing, Backing::Share { .. })) {
            claims.extend(write.document(CLAIMS, &write.name.namespace, name));
        }
    }
    let (single, double): (Vec<&Value>, Vec<&Value>) =
        claims.iter().partition(|claim| of_class(write, claim).is_empty());
    if let (Some(single), Some(double)) = (single.first(), double.first()) {
        write.warn(format!(
            "the pods cannot follow the claim {} to its second copy while {} has one copy: give both the same class",
            double.name(),
            single.name()
        ));
    }
}

fn of_class(write: &Write<'_>, claim: &Value) -> Labels {
    let name = class_of(claim).map(str::to_owned).or_else(|| classes::default_name(write));
    let class = name.and_then(|name| classes::find(write, &name)).unwrap_or_default();
    let mut labels = Labels::new();
    for (parameter, label) in [("copies", COPIES_LABEL), ("minCopies", MIN_COPIES_LABEL)] {
        if class["parameters"][parameter] == "2" {
            labels.insert(label.to_owned(), "2".to_owned());
        }
    }
    labels
}
