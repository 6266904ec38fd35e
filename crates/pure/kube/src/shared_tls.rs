//! Lets only admins change the Kubernetes objects that affect TLS in all namespaces and stacks. An example is a Secret
//! whose certificate the proxy uses for all routes.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::route_set::RouteSet;
use skep_model::routing::certificate_request::{CertificateIssuer, CertificateRequest};
use skep_routes::settings::DEFAULT;
use skep_store::View;

use crate::documents::names_of;
use crate::json::Json;
use crate::write::Write;
use crate::{custom, documents, meta};

/// Whether the object applies to the routes of all namespaces without their naming it.
pub(crate) fn is_global(name: &ObjectName) -> bool {
    name.name == DEFAULT && ["tlsoptions", "tlsstores"].contains(&name.resource.as_str())
}

/// Returns the global objects, the Secrets that serve all routes, and all objects that can change or delete these.
fn shared(view: &View) -> BTreeSet<ObjectName> {
    let mut unvisited = Vec::new();
    for setting in ["tlsoptions", "tlsstores"].into_iter().flat_map(|plural| names_of(view, plural)) {
        let Some(set) = view.get::<RouteSet>(&setting.to_string()) else { continue };
        // The certificates of a TLSStore serve all routes, whatever its name is.
        unvisited.extend(set.spec.certificates.keys().filter_map(|secret| ObjectName::parse(secret)));
        if is_global(&setting) {
            unvisited.extend(set.spec.files.iter().filter_map(|(_, secret)| ObjectName::parse(secret)));
            unvisited.push(setting);
        }
    }
    let mut found = BTreeSet::new();
    while let Some(name) = unvisited.pop() {
        if found.insert(name.clone()) {
            unvisited.extend(sources(view, &name.to_string()).into_iter().filter_map(ObjectName::parse));
            unvisited.extend(holders(view, &name));
        }
    }
    found
}

/// Returns the Certificate of a Secret, the issuer of a Certificate, or the Secrets of an issuer.
fn sources<'a>(view: &'a View, name: &str) -> Vec<&'a str> {
    if let Some(request) = view.get::<CertificateRequest>(name) {
        return vec![&request.spec.requested.issuer];
    }
    match view.get::<CertificateIssuer>(name).map(|issuer| issuer.spec) {
        Some(CertificateIssuer::SelfSigned) => Vec::new(),
        Some(CertificateIssuer::Authority { secret }) => vec![secret],
        Some(CertificateIssuer::Acme { solvers, .. }) => solvers
            .iter()
            .flat_map(|solver| solver.secret_options.values())
            .map(|(secret, _)| secret.as_str())
            .collect(),
        None => {
            let requests = view.all::<CertificateRequest>();
            requests.filter(|request| request.spec.requested.secret == name).map(|request| request.name).collect()
        }
    }
}

/// Returns the namespace and the owners, with which the object would be deleted.
fn holders(view: &View, name: &ObjectName) -> Vec<ObjectName> {
    let object = documents::get(view, &name.resource, &name.namespace, &name.name).unwrap_or_default();
    let owners = meta::owners(&object).iter().filter_map(|owner| {
        let resource = custom::by_kind(view, owner["apiVersion"].text(), owner["kind"].text())?;
        let namespace = if resource.is_namespaced { name.namespace.as_str() } else { "" };
        Some(ObjectName::new(resource.stored_as(), namespace, owner["name"].text()))
    });
    owners.chain([ObjectName::new("namespaces", "", &name.namespace)]).collect()
}

/// Asks for an admin if all routes depend on the named object.
pub(crate) fn guard(write: &mut Write<'_>, name: &ObjectName) {
    if is_global(name) || shared(write.view).contains(name) {
        write.needs_admin(format!("the TLS of all namespaces, which depends on {name}"));
    }
}

/// Guards the contents of the present object.
pub(crate) fn guard_change(write: &mut Write<'_>, object: &Value, old: Option<&Value>) {
    let parts = ["/spec", "/data"];
    if old.is_none_or(|old| parts.iter().any(|part| old.pointer(part) != object.pointer(part))) {
        guard(write, &write.name.clone());
    }
}
