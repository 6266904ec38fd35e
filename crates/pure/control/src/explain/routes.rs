//! Explains why the proxy does not serve a service as its labels ask.

use std::collections::BTreeSet;

use skep_model::monitoring::explain::{Explanation, Finding, Topic};
use skep_model::routing::certificate::Certificate;
use skep_model::routing::proxy::HTTP_LABEL;
use skep_model::services::service::Service;
use skep_routes::config::{Config, Router, Traffic};
use skep_routes::rule::Subject;
use skep_routes::selection;
use skep_routes::service::{Location, Scheme};
use skep_store::View;

use super::finding;
use crate::routing::{Routing, takings};

/// Returns the reason why requests for one of the service's routes cannot reach it. `routers` are its own.
pub(crate) fn obstacle(view: &View, config: &Config, service: &Service, routers: &[&Router]) -> Option<Finding> {
    let spec = &service.spec;
    let say = |says: String, advice: &str| Some(finding(Topic::Route, says, advice));
    if let Some(taker) = takings::taker(view, service) {
        return say(
            format!("The service {} has taken its domains.", taker.spec.name),
            "Remove its routes, or the service.",
        );
    }
    let routing = Routing::of(view);
    if routing.services.get(&service.id).is_none_or(|routed| routed.labels.is_empty())
        && takings::awaited_giver(view, service).is_none()
    {
        spec.labels.get(HTTP_LABEL)?;
        let reason =
            routing.ports.values().flatten().next().map(|other| format!(", because the service {other} goes first"));
        return say(
            format!("The proxy is off{}.", reason.unwrap_or_default()),
            "Free ports 80 and 443, and run `skep settings set proxy.enabled=true`.",
        );
    }
    if (routers.is_empty() || routers.iter().any(|router| router.service.is_none()))
        && let Some(problem) = problems(config, service).next()
    {
        return Some(problem);
    }
    routers.iter().find_map(|router| {
        if is_clear_on_443(config, router) {
            let says = format!("The router {} serves clear text on port 443, and HTTPS gets 404.", router.name);
            return say(says, "Give the router the label `tls=true`, or its entry point the setting `http.tls=true`.");
        }
        let (page, winner) = hidden_by(config, router)?;
        say(
            format!("Requests for {page} go to the service {}, which has the same domain.", winner.owner),
            "Give one of the two another domain.",
        )
    })
}

fn problems(config: &Config, service: &Service) -> impl Iterator<Item = Finding> {
    let own = config.problems.iter().filter(|problem| problem.owner == service.spec.name);
    own.map(|problem| finding(Topic::Route, format!("A route is not in force: {}.", problem.text), ""))
}

/// Returns a page of the router that another service's router gets, although no priority says so.
fn hidden_by<'a>(config: &'a Config, router: &Router) -> Option<(String, &'a Router)> {
    let entry = config.entry_points.get(&router.entry_point)?;
    let has_usual_priority = |router: &Router| usize::try_from(router.priority) == Ok(router.rule_text.len());
    router.rule.front_pages().into_iter().find_map(|(host, path)| {
        let winner = &config.routers[config.route(entry, router.traffic, &Subject::of_page(host, path))?];
        let is_other = winner.owner != router.owner && !winner.owner.is_empty() && winner.service != router.service;
        let is_meant =
            winner.priority != router.priority && !(has_usual_priority(winner) && has_usual_priority(router));
        (is_other
            && !is_meant
            && winner.rule.front_pages().iter().any(|(other, _)| *other == host)
            && !winner.redirects(host, path))
        .then(|| (format!("{host}{path}"), winner))
    })
}

/// Names the service that skep's proxy has left this service's routes to.
pub(super) fn other_proxy(view: &View, service: &Service) -> Option<String> {
    let routing = selection::may_have_routes(&service.spec).then(|| Routing::of(view))?;
    let is_served = routing.services.get(&service.id).is_some_and(|routed| !routed.labels.is_empty());
    if is_served { None } else { routing.ports.values().flatten().next().cloned() }
}

pub(super) fn findings(view: &View, service: &Service) -> Vec<Finding> {
    let (spec, name) = (&service.spec, &service.spec.name);
    let is_misplaced =
        spec.task.container.labels.keys().any(|key| key == HTTP_LABEL || selection::is_traefik_label(key));
    if !is_misplaced && !selection::may_have_routes(spec) {
        return Vec::new();
    }
    let routing = Routing::of(view);
    let config = routing.config(view);
    let routers = || config.routers.iter().filter(|router| router.owner == *name);
    let mut found = Vec::from_iter(obstacle(view, config, service, &Vec::from_iter(routers())));
    let Some(routed) = routing.services.get(&service.id).filter(|routed| !routed.labels.is_empty()) else {
        if found.is_empty() && is_misplaced && !view.services().any(|other| selection::is_other_proxy(&other.spec)) {
            found.push(finding(
                Topic::Route,
                "Its routes are in container labels, which the proxy does not read.",
                "In a stack file, move them to deploy.labels.",
            ));
        }
        return found;
    };
    found.extend(problems(config, service));
    let mut say = |says: String, advice: &str| found.push(finding(Topic::Route, says, advice));
    for (port, other) in routing.ports.iter().filter_map(|(port, other)| Some((port, other.as_ref()?))) {
        if routers().any(|router| {
            config.settings.entry_points.get(&router.entry_point).is_some_and(|it| it.address.port() == *port)
        }) {
            say(format!("The proxy does not have port {port}, because the service {other} publishes it."), "");
        }
    }
    for certificate in view.all::<Certificate>() {
        if !routers().any(|router| router.rule.hosts().any(|host| skep_routes::rule::covers(certificate.name, host))) {
            continue;
        }
        if let Some(failure) = &certificate.status.failure {
            let says = format!("Ordering a certificate for {} failed: {}.", certificate.name, failure.error);
            say(says, "The order is repeated later, or at once after `skep proxy retry`.");
        } else if certificate.status.issued.is_none() {
            say(format!("The certificate for {} has not been issued yet.", certificate.name), "");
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

/// Whether the router takes plain HTTP on port 443 and nowhere else, with no router for HTTPS beside it. A router that
/// names no entry point is on all of them, and is meant for plain HTTP.
fn is_clear_on_443(config: &Config, router: &Router) -> bool {
    let is_on_443 = |router: &Router| {
        config.settings.entry_points.get(&router.entry_point).is_some_and(|listen| listen.address.port() == 443)
    };
    let mut alike = config.routers.iter().filter(|other| other.rule_text == router.rule_text);
    router.traffic == Traffic::Http
        && is_on_443(router)
        && !alike.any(|other| other.traffic == Traffic::Https || (other.name == router.name && !is_on_443(other)))
}

pub(super) fn list_checks(view: &View, service: &Service, explanation: &mut Explanation) {
    if Routing::of(view).services.get(&service.id).is_some_and(|routed| !routed.labels.is_empty()) {
        explanation.checked.push("its routes and the orders of their certificates".to_owned());
    }
}

/// Returns the ports of the service's tasks to which the proxy sends requests.
pub(super) fn target_ports(view: &View, service: &Service) -> BTreeSet<u16> {
    let routing = Routing::of(view);
    if !routing.services.contains_key(&service.id) {
        return BTreeSet::new();
    }
    let config = routing.config(view);
    let servers = config.routers.iter().flat_map(|router| config.servers_of(router));
    let own = servers.filter(|server| matches!(&server.location, Location::Pool(name) if *name == service.spec.name));
    // East-west calls between proxies go to a port of the peer, not of the task.
    own.filter(|server| server.scheme != Scheme::ToPeer).map(|server| server.port).collect()
}
