//! The Gateway API's kind `ReferenceGrant`, by which a namespace lets the routes and Gateways of another namespace
//! refer to its Services and Secrets.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;

use super::objects::{GATEWAY_GROUP, Objects, ROUTE_PLURALS, recompile_all};
use super::status::Fault;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::Kind;
use crate::write::Write;

pub(crate) struct ReferenceGrants;

/// Returns why the object `from` may not name the `target`, which is of a `kind` of the core group.
pub(super) fn refusal(objects: &dyn Objects, from: &Value, kind: &str, target: &ObjectName) -> Option<Fault> {
    let is_source = |source: &Value| {
        source["group"] == GATEWAY_GROUP && source["kind"] == from["kind"] && source["namespace"] == from.namespace()
    };
    let is_target = |to: &Value| {
        to["group"].text().is_empty()
            && to["kind"] == kind
            && to["name"].as_str().is_none_or(|name| name == target.name)
    };
    let allows = |grant: &Value| {
        grant["spec"]["from"].items().iter().any(is_source) && grant["spec"]["to"].items().iter().any(is_target)
    };
    let is_allowed = target.namespace == from.namespace()
        || objects.objects("referencegrants", Some(&target.namespace)).iter().any(allows);
    (!is_allowed).then(|| ("RefNotPermitted", format!("no ReferenceGrant allows the use of {target}")))
}

impl Kind for ReferenceGrants {
    fn resource(&self) -> &'static str {
        "referencegrants"
    }

    fn fields(&self) -> Fields {
        &[("spec.from spec.to", Use::Done)]
    }

    fn write(&self, write: &mut Write<'_>, _object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        recompile_all(write, &ROUTE_PLURALS);
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        recompile_all(write, &ROUTE_PLURALS);
        Ok(())
    }
}
