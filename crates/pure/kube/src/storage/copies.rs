//! Turns the parameters of a class and the request of a claim into the labels of a replicated volume.

use serde_json::Value;
use skep_kubeapi::{Status, quantity};
use skep_model::Labels;
use skep_model::volume::claims::{Backing, VolumeClaim};
use skep_model::volume::replication::labels::{COPIES_LABEL, MAX_BYTES, MIN_BYTES, MIN_COPIES_LABEL, SIZE_LABEL};

use super::binding::{class_of, volume_of};
use super::classes;
use crate::write::Write;

const REQUEST: &str = "spec.resources.requests.storage";

/// Returns the labels of a claim that has a volume of its own. They are empty for one copy.
pub(super) fn labels(write: &Write<'_>, claim: &Value) -> Result<Labels, Status> {
    // A bound claim keeps its copies, whatever becomes of its class.
    let mut labels = match write.view.get::<VolumeClaim>(&volume_of(claim)).map(|stored| stored.spec) {
        Some(VolumeClaim { backing: Backing::Own { .. }, labels, .. }) => labels.clone(),
        _ => of_class(&class_of(claim).and_then(|name| classes::find(write, name)).unwrap_or_default()),
    };
    if labels.is_empty() {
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

fn of_class(class: &Value) -> Labels {
    let mut labels = Labels::new();
    for (parameter, label) in [("copies", COPIES_LABEL), ("minCopies", MIN_COPIES_LABEL)] {
        if class["parameters"][parameter] == "2" {
            labels.insert(label.to_owned(), "2".to_owned());
        }
    }
    labels
}
