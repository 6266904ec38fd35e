//! Converts an object to the form in which it is stored, without the parts that skep computes.

use serde_json::Value;

use crate::json::Json;
use crate::kind::Kind;
use crate::write::Write;

pub(super) fn remove_computed(object: &mut Value) {
    object.remove_member("status");
    object["metadata"].remove_member("resourceVersion");
    object["metadata"].remove_member("selfLink");
}

pub(super) fn keep(write: &mut Write<'_>, kind: &dyn Kind, mut object: Value) {
    kind.pack(&mut object);
    let status = write.status.take().or_else(|| {
        write.document(&write.name.resource, &write.name.namespace, &write.name.name)?.remove_member("status")
    });
    if let Some(status) = status.filter(|status| !status.is_null()) {
        object["status"] = status;
    }
    write.objects.insert(write.name.clone(), Some(object));
}
