//! Builds routes from the labels of standalone containers (`docker run`), by the rules of Traefik's provider `docker`.

use std::net::Ipv4Addr;

use skep_model::COMPOSE_PROJECT_LABEL;
use skep_model::Labels;
use skep_model::routing::proxy::RoutedContainer;
use skep_model::services::service::ServiceSpec;

use crate::settings::Settings;
use crate::{default_rule, selection};

/// Whether a container with these labels has routes under any settings.
pub fn may_have_routes(labels: &Labels) -> bool {
    labels.iter().any(|(key, value)| {
        key.starts_with(skep_model::routing::proxy::HTTP_LABEL)
            || selection::is_traefik_label(key)
            || (key.eq_ignore_ascii_case("traefik.enable") && value.eq_ignore_ascii_case("true"))
    })
}

/// Whether an admin has named the worker in `providers.docker.trustedNodes`.
pub fn trusts(settings: &Settings, node_id: &str) -> bool {
    settings.provider.trusted_nodes.iter().any(|trusted| trusted == "*" || trusted == node_id)
}

/// The container as selection sees it. Replicas of a Compose service have one name, and so share their balancer.
fn as_service(container: &RoutedContainer) -> ServiceSpec {
    let labels = container.labels.clone();
    let of_compose = labels.get("com.docker.compose.service").zip(labels.get(COMPOSE_PROJECT_LABEL));
    let name = of_compose.map_or_else(|| container.name.clone(), |(service, project)| format!("{service}_{project}"));
    ServiceSpec { name, labels, ..ServiceSpec::default() }
}

/// Returns the labels that define the container's routes, with the service and the rules that Traefik implies.
pub fn labels(container: &RoutedContainer, settings: &Settings) -> Labels {
    let mut spec = as_service(container);
    let has = |start: &str| spec.labels.keys().any(|key| key.to_lowercase().starts_with(start));
    let has_other_routes = ["skep.http", "traefik.tcp.", "traefik.frontend."].into_iter().any(has);
    let needs_service = !has("traefik.http.services.") && (has("traefik.http.routers.") || !has_other_routes);
    if let Some(port) = container.port.filter(|_| needs_service && may_have_routes(&spec.labels)) {
        let name = default_rule::normalize(&spec.name).to_lowercase();
        spec.labels.insert(format!("traefik.http.services.{name}.loadbalancer.server.port"), port.to_string());
    }
    let mut labels = selection::public_labels(&spec, settings);
    let rule = default_rule::rule(default_rule::USUAL, &spec.name, &spec.labels).unwrap_or_else(|error| error);
    default_rule::fill_in(&mut labels, &spec.name, &rule);
    labels
}

/// Returns the name of the network on which the proxy reaches the container, and its address there.
pub fn address<'a>(container: &'a RoutedContainer, settings: &Settings) -> Option<(&'a String, Ipv4Addr)> {
    let spec = as_service(container);
    let preferred = selection::preferred_network(&spec, settings).and_then(|name| {
        let in_project =
            || container.addresses.get_key_value(&format!("{}_{name}", spec.labels.get(COMPOSE_PROJECT_LABEL)?));
        container.addresses.get_key_value(name).or_else(in_project)
    });
    preferred.or(container.addresses.first_key_value()).map(|(name, address)| (name, *address))
}
