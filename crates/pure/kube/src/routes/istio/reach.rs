//! Finds the Services and pods that an Istio object applies to. Only an object written by an admin may apply outside
//! its own namespace.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::calls::{CallRule, PodScope, ROOT_NAMESPACE};
use skep_model::kubernetes::selector::Selector;
use skep_model::kubernetes::services::{CLUSTER_DOMAIN, ClusterService};

use crate::fields::Use;
use crate::json::Json;
use crate::routes::values::{Field, is_dns_name};
use crate::write::Write;

pub(super) const EXPORTED_TO_ALL: Use = Use::Only(&["*"], "a rule applies to the callers in all namespaces");

/// Limit of one object's rule, which hosts get once for each port or pod.
const MAX_BYTES: usize = 64 << 10;

/// Returns the `NAMESPACE/NAME` of the Service that a host means.
pub(super) fn service(host: &Field<'_>, own_namespace: &str) -> Result<String, Status> {
    let text = host.value.text();
    let qualified = text.strip_suffix(&format!(".svc.{CLUSTER_DOMAIN}")).and_then(|rest| rest.split_once('.'));
    let (name, namespace) = qualified.unwrap_or((text, own_namespace));
    if !is_dns_name(text) || name.contains('.') || namespace.contains('.') {
        return Err(host.invalid(format!("must name one Service, as NAME or NAME.NAMESPACE.svc.{CLUSTER_DOMAIN}")));
    }
    Ok(format!("{namespace}/{name}"))
}

/// The pods of a policy. One that is meant for a gateway's pods would guard nothing, and is refused.
pub(super) fn pods(write: &Write<'_>, policy: &Value) -> Result<PodScope, Status> {
    let labels = policy["spec"]["selector"]["matchLabels"].text_map();
    let is_root = policy.namespace() == ROOT_NAMESPACE;
    let is_of_gateway = |(key, value): (&String, &String)| {
        is_root || key == "istio" || key.ends_with("/gateway-name") || value.starts_with("istio-")
    };
    if labels.iter().any(is_of_gateway) {
        let why = "a gateway has no pods in skep: select the application's pods, in their own namespace";
        return Err(write.invalid("spec.selector", why));
    }
    Ok(PodScope { namespace: (!is_root).then(|| policy.namespace().to_owned()), selector: Selector::of_labels(labels) })
}

/// Replaces the object's rule. `None` leaves it without one.
pub(super) fn store(write: &mut Write<'_>, rule: Option<CallRule>) -> Result<(), Status> {
    let name = write.name.to_string();
    let old = write.view.get::<CallRule>(&name).map(|stored| stored.spec);
    let prefix = format!("{}/", write.name.namespace);
    let is_foreign = |service: &String| !service.starts_with(&prefix);
    let steers_others = |rule: &CallRule| match rule {
        CallRule::Routes(routes) => routes.services.iter().any(is_foreign),
        CallRule::Destination { service, .. } => is_foreign(service),
        CallRule::Authentication { pods, .. } | CallRule::Authorization { pods, .. } => pods.namespace.is_none(),
    };
    // Calls arrive with their callers' identities, which the object's author must not borrow.
    let leads_to_others = rule.iter().flat_map(destinations).any(is_foreign);
    if old != rule.as_ref() && (leads_to_others || rule.iter().chain(old).any(steers_others)) {
        write.needs_admin("a change to the calls of other namespaces");
    }
    let Some(rule) = rule else {
        write.view.delete::<CallRule>(&name).into_iter().for_each(|removal| write.change(removal));
        return Ok(());
    };
    if !serde_json::to_vec(&rule).is_ok_and(|bytes| bytes.len() <= MAX_BYTES) {
        return Err(write.invalid("spec", format!("the object makes more than {} KiB of rules", MAX_BYTES >> 10)));
    }
    warn_of_ways_around(write, &rule);
    write.put(&name, rule);
    Ok(())
}

fn destinations(rule: &CallRule) -> Vec<&String> {
    let CallRule::Routes(routes) = rule else { return Vec::new() };
    let all = routes.http.iter().chain(&routes.tcp);
    all.flat_map(|one| one.route.backends.iter().chain(&one.route.mirrors))
        .map(|share| &share.backend.service)
        .collect()
}

/// Names the Services whose connections do not pass the proxies.
fn warn_of_ways_around(write: &mut Write<'_>, rule: &CallRule) {
    let view = write.view;
    for stored in view.all::<ClusterService>() {
        let way = match (stored.spec.address, stored.spec.is_published()) {
            (None, _) => format!("the Service {}, which has no address,", stored.name),
            (_, true) => format!("the published ports of {}", stored.name),
            _ => continue,
        };
        let namespace = stored.name.split('/').next().unwrap_or_default();
        let effect = match rule {
            CallRule::Routes(routes) if routes.services.contains(stored.name) => "are not routed",
            CallRule::Destination { service, wants_tls: true, .. } if service == stored.name => "get no TLS",
            CallRule::Authentication { pods, is_strict: true } | CallRule::Authorization { pods, .. }
                if !stored.spec.selector.is_empty() && pods.selects(namespace, &stored.spec.selector) =>
            {
                "are dropped"
            }
            _ => continue,
        };
        write.warn(format!("connections to {way} pass no proxy, and so {effect}"));
    }
}
