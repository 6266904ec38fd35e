//! Stores the HTTP routes of a Kubernetes object, and decides who may change them.
//!
//! Only an admin may add or change a route, because a route could capture requests that are meant for any stack. An
//! *operator*, a user whose rights are limited to certain stacks, may write the object only if its routes stay the
//! same. The same rule applies to the routing labels of Docker services.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_control::routing::external_names;
use skep_kubeapi::Status;
use skep_model::kubernetes::route_set::{ApprovedName, HostMatch, HostRoute, RouteFilter, RouteSet};
use skep_model::kubernetes::services::ClusterService;
use skep_routes::rule::Rule;
use skep_store::View;
use skep_store::format::Format;

use super::annotations;
use super::values::MAX_ROUTERS;
use crate::json::Json;
use crate::write::Write;

/// Limit of one object's routes as every host gets them. Annotations and filters are repeated in each route.
pub(super) const MAX_BYTES: usize = 768 << 10;

/// Asks for an admin if the object is new or routes differently.
pub(super) fn guard(write: &mut Write<'_>, object: &Value, old: Option<&Value>) {
    let steering = |object: &Value| {
        let mut all = object["metadata"]["annotations"].text_map();
        all.retain(|key, _| annotations::steers_routes(key));
        all
    };
    if old.is_none_or(|old| old["spec"] != object["spec"] || steering(old) != steering(object)) {
        write.needs_right_to_publish("these routes");
    }
}

/// The objects of the Gateway API take no annotations of controllers.
pub(super) fn refuse_annotations(write: &Write<'_>, object: &Value) -> Result<(), Status> {
    let checked = annotations::check_unread(object["metadata"]["annotations"].text_map());
    checked.map(drop).map_err(|(key, why)| write.invalid(format!("metadata.annotations[{key}]"), why))
}

/// Asks for an admin if the requests that the object's filters guard would pass to another object's routes.
pub(super) fn guard_removal(write: &mut Write<'_>) {
    let view = write.view;
    let Some(own) = view.get::<RouteSet>(&write.name.to_string()) else { return };
    let own_hosts = hosts(own.spec);
    let is_exact = |host: &HostMatch| matches!(host, HostMatch::Exact(_));
    let may_overlap = |host: &HostMatch| own_hosts.contains(host) || !is_exact(host) || !own_hosts.iter().all(is_exact);
    let is_harmless = |filter: &RouteFilter| matches!(filter, RouteFilter::RequireTls | RouteFilter::Rewrite(_));
    let mut others = view.all::<RouteSet>().filter(|other| other.name != own.name);
    let names_guard =
        |key: &String| key.contains(".routers.") && (key.ends_with(".middlewares") || key.ends_with(".tls.options"));
    let has_guard = !own.spec.filters().all(is_harmless)
        || own.spec.routes.iter().any(|route| route.tls_options.is_some())
        || own.spec.definitions.keys().any(names_guard);
    if has_guard && others.any(|other| hosts(other.spec).iter().any(may_overlap)) {
        write.needs_admin("the other routes of this host without these");
    }
}

fn hosts(set: &RouteSet) -> BTreeSet<HostMatch> {
    let entrances = set.routes.iter().flat_map(|route| &route.entrances);
    let rules = set.definitions.iter().filter(|(key, _)| key.contains(".routers.") && key.ends_with(".rule"));
    let of_rules = rules.flat_map(|(_, rule)| match Rule::exact_hosts_in(rule) {
        Some(names) => names.into_iter().map(HostMatch::Exact).collect(),
        None => vec![HostMatch::Any],
    });
    entrances.map(|entrance| entrance.host.clone()).chain(of_rules).collect()
}

/// See [`RouteSet::defined_parents`].
pub(super) fn was_defined(view: &View, set: &str, parent: &str) -> bool {
    view.get::<RouteSet>(set).is_some_and(|stored| stored.spec.defined_parents.contains(parent))
}

/// Keeps the routes of an object within the limits while they are made.
#[derive(Default)]
pub(super) struct Budget {
    routers: usize,
    bytes: usize,
}

impl Budget {
    pub(super) fn admit(&mut self, route: &HostRoute) -> Result<(), String> {
        self.routers += route.entrances.len().max(1);
        self.bytes += serde_json::to_vec(route).map_err(|error| error.to_string())?.len();
        if self.routers > MAX_ROUTERS || self.bytes > MAX_BYTES {
            return Err(format!(
                "the object makes more than {MAX_ROUTERS} routers or {} KiB: split it",
                MAX_BYTES >> 10
            ));
        }
        skep_routes::check_route(route)
    }
}

pub(super) fn store(write: &mut Write<'_>, set: RouteSet) {
    let view = write.view;
    for why in set.backends().into_iter().filter_map(|backend| external_names::resolve(view, backend).err()) {
        write.warn(why);
    }
    let name = write.name.to_string();
    let created_at = write.view.get::<RouteSet>(&name).map_or(write.now, |stored| stored.spec.created_at);
    write.put(&name, RouteSet { created_at, ..set });
}

/// Records that an admin has chosen a Service's external name, so that routes follow it. `name` is `NAMESPACE/NAME`.
pub(crate) fn note_external_name(write: &mut Write<'_>, name: &str, service: &ClusterService) {
    let view = write.view;
    let Some(needed) = external_names::needed_approval(name, service) else { return };
    let earlier =
        view.get::<ClusterService>(name).and_then(|stored| external_names::needed_approval(name, stored.spec));
    let is_routed = view.all::<RouteSet>().any(|set| set.spec.backends().iter().any(|backend| backend.service == name));
    // An admin who only adds a label approves nothing, and a Service must not fail during an upgrade.
    if write.is_by_admin && earlier.as_ref() != Some(&needed) && view.format() >= Format::THIRD {
        write.put(name, needed);
    } else if is_routed && view.get::<ApprovedName>(name).is_none_or(|approved| *approved.spec != needed) {
        write.warn(external_names::refusal(name));
    }
}
