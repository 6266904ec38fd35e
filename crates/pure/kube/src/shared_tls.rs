//! Leaves to admins the objects on which the TLS of all namespaces and stacks depends.

use serde_json::Value;
use skep_model::kubernetes::ObjectName;
use skep_model::route_set::RouteSet;
use skep_routes::settings::DEFAULT;
use skep_store::View;

use crate::documents::names_of;
use crate::write::Write;

/// Whether the object applies to the routes of all namespaces without their naming it.
pub(crate) fn is_global(name: &ObjectName) -> bool {
    name.name == DEFAULT && ["tlsoptions", "tlsstores"].contains(&name.resource.as_str())
}

/// Whether the object is global, the namespace of a global one, or a Secret that serves all routes.
fn is_shared(view: &View, name: &ObjectName) -> bool {
    let settings = || ["tlsoptions", "tlsstores"].into_iter().flat_map(|plural| names_of(view, plural));
    match name.resource.as_str() {
        "namespaces" => settings().any(|setting| is_global(&setting) && setting.namespace == name.name),
        "secrets" => settings().any(|setting| shares_secret(view, &setting, &name.to_string())),
        _ => is_global(name),
    }
}

/// The certificates of a TLSStore serve all routes, whatever its name is.
fn shares_secret(view: &View, setting: &ObjectName, secret: &str) -> bool {
    let Some(set) = view.get::<RouteSet>(&setting.to_string()) else { return false };
    set.spec.certificates.contains_key(secret)
        || (is_global(setting) && set.spec.files.iter().any(|(_, name)| name == secret))
}

/// Asks for an admin if all routes depend on the named object.
pub(crate) fn guard(write: &mut Write<'_>, name: &ObjectName) {
    if is_shared(write.view, name) {
        write.needs_admin(format!("the TLS of all namespaces, which depends on {name}"));
    }
}

/// Guards the contents of the present object, and its owners, with which the sweep would delete it.
pub(crate) fn guard_change(write: &mut Write<'_>, object: &Value, old: Option<&Value>) {
    let parts = ["/spec", "/data", "/metadata/ownerReferences"];
    if old.is_none_or(|old| parts.iter().any(|part| old.pointer(part) != object.pointer(part))) {
        guard(write, &write.name.clone());
    }
}
