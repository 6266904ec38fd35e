//! Finds references from a route to Traefik objects that do not exist, such as a missing Middleware, so that the user
//! can be warned.

use std::collections::BTreeSet;

use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::route_set::{RouteFilter, RouteSet};
use skep_routes::OBJECT_PROVIDER;
use skep_store::View;

use super::definitions::public_name;
use crate::documents::names_of;
use crate::routes::gateway;
use crate::write::Write;

/// Returns the words of all options whose keys have this start and end.
fn listed<'a>(set: &'a RouteSet, start: &str, end: &str) -> BTreeSet<&'a str> {
    let lists = set.definitions.iter().filter(|(key, _)| key.starts_with(start) && key.ends_with(end));
    lists.flat_map(|(_, list)| list.split(',')).collect()
}

/// Returns a sentence for each missing object that closes routes of the set.
pub(crate) fn missing_parts(view: &View, set: &RouteSet) -> Vec<String> {
    let mut middlewares = listed(set, "http.", ".middlewares");
    for filter in set.filters() {
        if let RouteFilter::Shared(name) = filter {
            middlewares.insert(name);
        }
    }
    let mut tls_options = listed(set, "", ".tls.options");
    tls_options.extend(set.routes.iter().filter_map(|route| route.tls_options.as_deref()));
    let mut missing = Vec::new();
    for (kind, plural, names) in [
        ("Middleware", "middlewares", middlewares),
        ("MiddlewareTCP", "middlewaretcps", listed(set, "tcp.", ".middlewares")),
        ("TLSOption", "tlsoptions", tls_options),
    ] {
        for (name, provider) in names.into_iter().filter_map(|name| name.split_once('@')) {
            let is_meant = |other: &ObjectName| public_name(&other.namespace, &other.name) == name.replace('.', "-");
            if provider == OBJECT_PROVIDER && !names_of(view, plural).iter().any(is_meant) {
                missing.push(format!("{kind} {name}"));
            }
        }
    }
    let secrets = set.files.iter().filter_map(|(_, secret)| ObjectName::parse(secret));
    missing.extend(
        secrets.filter(|secret| view.document(secret).is_none()).map(|secret| format!("Secret {}", secret.name)),
    );
    missing
        .iter()
        .map(|part| format!("there is no {part}: the routes that need it are closed until there is"))
        .collect()
}

/// Warns of missing objects and entry points.
pub(in crate::routes) fn warn_of_missing(write: &mut Write<'_>, set: &RouteSet) {
    for text in missing_parts(write.view, set) {
        write.warn(text);
    }
    for name in listed(set, "", ".entrypoints") {
        if let Err(advice) = gateway::proxy_settings(write.view).entry_point_at(name) {
            write.warn(advice);
        }
    }
}
