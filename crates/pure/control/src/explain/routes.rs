//! Why the proxy does not serve a service as its labels ask.

use skep_model::certificate::Certificate;
use skep_model::explain::{Finding, Topic};
use skep_model::proxy::HTTP_LABEL;
use skep_model::service::Service;
use skep_routes::selection;
use skep_store::View;

use super::finding;
use crate::routing::Routing;

pub(super) fn findings(view: &View, service: &Service) -> Vec<Finding> {
    let (spec, name, mut found) = (&service.spec, &service.spec.name, Vec::new());
    let mut say = |says: String, advice: &str| found.push(finding(Topic::Route, says, advice));
    let is_misplaced =
        spec.task.container.labels.keys().any(|key| key == HTTP_LABEL || selection::is_traefik_label(key));
    if !is_misplaced && !selection::may_have_routes(spec) {
        return Vec::new();
    }
    let routing = Routing::of(view);
    let Some(routed) = routing.services.get(&service.id).filter(|routed| !routed.labels.is_empty()) else {
        if spec.labels.contains_key(HTTP_LABEL) {
            let reason = routing
                .ports
                .values()
                .flatten()
                .next()
                .map(|other| format!(", because the service {other} goes first"));
            say(
                format!("The proxy is off{}.", reason.unwrap_or_default()),
                "Free ports 80 and 443, and run `skep proxy set enabled=true`.",
            );
        } else if is_misplaced && !view.services().any(|other| selection::is_other_proxy(&other.spec)) {
            say(
                "Its routes are in container labels, which the proxy does not read.".into(),
                "In a stack file, move them to deploy.labels.",
            );
        }
        return found;
    };
    let config = routing.config(view);
    for problem in config.problems.iter().filter(|problem| problem.owner == *name) {
        say(format!("A route is not in force: {}.", problem.text), "");
    }
    let routers = || config.routers.iter().filter(|router| router.owner == *name);
    for (port, other) in routing.ports.iter().filter_map(|(port, other)| Some((port, other.as_ref()?))) {
        if routers().any(|router| {
            config.settings.entry_points.get(&router.entry_point).is_some_and(|it| it.address.port() == *port)
        }) {
            say(format!("The proxy does not have port {port}, because the service {other} publishes it."), "");
        }
    }
    for certificate in view.all::<Certificate>() {
        let Some(failure) = &certificate.status.failure else { continue };
        if routers().any(|router| router.rule.hosts().any(|host| skep_routes::rule::covers(certificate.name, host))) {
            let says = format!("Ordering a certificate for {} failed: {}.", certificate.name, failure.error);
            say(says, "The order is repeated later, or at once after `skep proxy retry`.");
        }
    }
    let Some(network) = routed.network.as_ref().and_then(|id| view.network(id)) else { return found };
    if view.tasks_of_service(&service.id).any(|task| {
        task.is_live() && task.node_id.is_some() && task.networks.iter().all(|it| it.network_id != network.id)
    }) {
        let says = format!("The proxy cannot reach tasks that are not on the network {}.", network.spec.name);
        say(says, &format!("Replace them: docker service update --force {name}"));
    }
    if let Some(node) = view.nodes().find(|node| !node.attachments.contains_key(&network.id)) {
        let says =
            format!("The proxy on {} has no address on the network {}.", node.description.hostname, network.spec.name);
        say(says, "The subnet needs one free address for each host.");
    }
    found
}
