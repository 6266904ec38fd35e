//! Gets and lists objects as clients see them.

use serde_json::Value;
use skep_kubeapi::{Resource, Status, convert};
use skep_model::kubernetes::{Document, ObjectName};
use skep_model::resource::Stored;
use skep_store::View;

use crate::json::Json;
use crate::kind::{Kind, Scope};
use crate::{documents, meta, registry};

pub fn get(view: &View, resource: &'static Resource, namespace: &str, name: &str) -> Result<Value, Status> {
    let scope = Scope { namespace: Some(namespace), name: Some(name) };
    list(view, resource, scope).pop().ok_or_else(|| Status::not_found(resource, name))
}

/// Ordered by namespace and name. A kind that skep refuses has no objects.
pub fn list(view: &View, resource: &'static Resource, scope: Scope<'_>) -> Vec<Value> {
    let Some(kind) = registry::kind(resource.stored_as()) else { return Vec::new() };
    let scope = if resource.is_namespaced { scope } else { Scope { namespace: Some(""), ..scope } };
    let document = |namespace: &str, name: &str| view.document(&ObjectName::new(resource.stored_as(), namespace, name));
    let only = scope.namespace.zip(scope.name).map(|(namespace, name)| document(namespace, name));
    let is_complete = matches!(only, Some(Some(_)));
    let stored = only.map_or_else(|| view.documents(resource.stored_as(), scope.namespace), Vec::from_iter);

    let mut objects = if is_complete { Vec::new() } else { kind.derived(view, scope) };
    objects.retain(|object| stored.is_empty() || document(object.namespace(), object.name()).is_none());
    objects.extend(stored.iter().filter_map(|stored| with_status(view, kind, stored)));
    objects.retain(|object| scope.has(object.namespace(), object.name()));
    objects.sort_by_cached_key(|object| (object.namespace().to_owned(), object.name().to_owned()));
    objects.iter_mut().for_each(|object| convert::from_stored(resource, object));
    objects
}

fn with_status(view: &View, kind: &dyn Kind, stored: &Stored<'_, Document>) -> Option<Value> {
    let mut object = documents::parse(stored.spec)?;
    kind.unpack(view, &mut object);
    let index = kind.add_status(view, &mut object).max(stored.meta.version);
    object["metadata"]["resourceVersion"] = meta::version(index).into();
    Some(object)
}
