//! Traefik's middleware `forwardAuth` has the URL of an authentication server. This module decides whether that URL
//! names a Kubernetes Service or a host outside the swarm.

use serde_json::Value;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::route_set::{RouteBackend, RouteSet, service_of_host};

use super::definitions::Definitions;
use crate::json::Json;
use crate::namespaces;
use crate::routes::annotations::server_in;
use crate::write::Write;

/// Notes the Service that a URL names, if it does. A short name is read as a pod beside the object would read it.
pub(super) fn call_server(definitions: &mut Definitions<'_>, url: &str) {
    let Some((host, port)) = server_in(url) else { return };
    let write = definitions.write;
    // A Service does not turn into an outside host when its namespace goes.
    let was_service =
        write.view.get::<RouteSet>(&write.name.to_string()).is_some_and(|set| set.spec.called.contains_key(host));
    let is_namespace = |name: &str| {
        let exists = write.document("namespaces", "", name).is_some() || namespaces::names(write.view).contains(name);
        exists || (was_service && !name.contains('.'))
    };
    let service = match host.split_once('.') {
        None if !host.starts_with('[') => Some(format!("{}/{host}", definitions.namespace())),
        Some((name, namespace)) if is_namespace(namespace) => Some(format!("{namespace}/{name}")),
        _ => service_of_host(host),
    };
    if let Some(service) = service {
        definitions
            .set
            .called
            .insert(host.to_owned(), RouteBackend { service, port: port.to_owned(), ..RouteBackend::default() });
    }
}

/// Returns the second label of the host of a `forwardAuth`, if it has exactly two.
fn possible_namespace(middleware: &Value) -> Option<&str> {
    let (host, _) = server_in(middleware["spec"]["forwardAuth"]["address"].text())?;
    host.split_once('.').map(|(_, rest)| rest).filter(|rest| !rest.contains('.'))
}

pub(super) fn warn_of_outside_server(write: &mut Write<'_>, object: &Value, set: &RouteSet) {
    if let Some(namespace) = possible_namespace(object).filter(|_| set.called.is_empty()) {
        write.warn(format!(
            "forwardAuth calls a host outside the swarm while there is no namespace {namespace}: \
             for a Service, write NAME.{namespace}.svc.cluster.local"
        ));
    }
}

/// Leads the Middlewares that call `NAME.NAMESPACE` to a new namespace, which then decides about their requests.
pub(crate) fn recompile_callers(write: &mut Write<'_>, namespace: &str) {
    for middleware in write.documents("middlewares", None) {
        if possible_namespace(&middleware) == Some(namespace) {
            write.needs_admin("a namespace that a forwardAuth calls");
            write.recompile(ObjectName::new("middlewares", middleware.namespace(), middleware.name()));
        }
    }
}
