//! Gets and lists Kubernetes objects in the form that API clients receive, including the parts that skep computes.

use serde_json::Value;
use skep_kubeapi::{Resource, Status, convert};
use skep_model::kubernetes::data_set::DataSet;
use skep_model::kubernetes::workload::PodEdit;
use skep_model::kubernetes::{Document, ObjectName};
use skep_model::resource::Stored;
use skep_store::View;

use crate::json::Json;
use crate::kind::{Kind, Scope};
use crate::{custom, documents, meta, names, registry, written_status};

pub fn get(view: &View, resource: &'static Resource, namespace: &str, name: &str) -> Result<Value, Status> {
    let scope = Scope { namespace: Some(namespace), name: Some(name) };
    list(view, resource, scope).pop().ok_or_else(|| Status::not_found(resource, name))
}

/// Ordered by namespace and name. A kind that skep refuses has no objects.
pub fn list(view: &View, resource: &'static Resource, scope: Scope<'_>) -> Vec<Value> {
    let scope = if resource.is_namespaced { scope } else { Scope { namespace: Some(""), ..scope } };
    let mut objects = stored(view, resource, scope);
    let is_complete = scope.namespace.and(scope.name).is_some() && !objects.is_empty();
    if !is_complete {
        objects.extend(derived(view, resource, scope));
    }
    objects.retain(|object| scope.has(object.namespace(), object.name()));
    objects.sort_by_cached_key(|object| (object.namespace().to_owned(), object.name().to_owned()));
    objects
}

/// It may return more than the scope asks for.
pub(crate) fn stored(view: &View, resource: &'static Resource, scope: Scope<'_>) -> Vec<Value> {
    let plural = resource.stored_as();
    let Some(kind) = registry::kind(plural) else { return Vec::new() };
    let documents = match scope.namespace.zip(scope.name) {
        Some((namespace, name)) => Vec::from_iter(view.document(&ObjectName::new(plural, namespace, name))),
        None => view.documents(plural, scope.namespace),
    };
    let mut objects = Vec::from_iter(documents.iter().filter_map(|stored| with_status(view, kind, stored)));
    custom::add_defaults(view, resource, &mut objects);
    objects.iter_mut().for_each(|object| convert::from_stored(resource, object));
    objects
}

/// The objects of [`Kind::derived`] that no stored one hides.
pub(crate) fn derived(view: &View, resource: &'static Resource, scope: Scope<'_>) -> Vec<Value> {
    let plural = resource.stored_as();
    let mut objects = registry::kind(plural).map_or_else(Vec::new, |kind| kind.derived(view, scope));
    objects.retain(|object| view.document(&ObjectName::new(plural, object.namespace(), object.name())).is_none());
    objects.iter_mut().for_each(|object| convert::from_stored(resource, object));
    objects
}

/// The log index that a client must have seen to replace this object, which is as [`get`] returns it.
pub(crate) fn written_index(view: &View, resource: &Resource, object: &Value) -> u64 {
    let name = ObjectName::new(resource.stored_as(), object.namespace(), object.name());
    let of_data = || view.get::<DataSet>(&name.to_string()).map_or(0, |data| data.meta.version);
    let of_edit =
        || Some(view.get::<PodEdit>(names::find_task(view, &name.namespace, &name.name)?.id.as_str())?.meta.version);
    match (view.document(&name), resource.stored_as()) {
        // New values of a ConfigMap or a Secret may leave its document as it is.
        (Some(stored), _) => stored.meta.version.max(of_data()),
        (None, "pods") => of_edit().unwrap_or(0),
        (None, "nodes" | "deployments") => meta::index_of(object).unwrap_or(0),
        (None, _) => 0,
    }
}

fn with_status(view: &View, kind: &dyn Kind, stored: &Stored<'_, Document>) -> Option<Value> {
    let mut object = documents::parse(stored.spec)?;
    kind.unpack(view, &mut object);
    let written = object.remove_member("status");
    let index = kind.add_status(view, &mut object).max(stored.meta.version);
    written_status::show(kind.resource(), &mut object, written);
    object["metadata"]["resourceVersion"] = meta::version(index).into();
    Some(object)
}
