//! Selects the services that the proxy has to know about. The leader repeats this selection at every change of the
//! state, so the selection must be cheap, and compiles no routing rule.

use http::Uri;
use skep_model::Labels;
use skep_model::data::backup::LOADER_LABEL;
use skep_model::networking::traffic::ALLOW_FROM_LABEL;
use skep_model::routing::other_proxy::{OtherProxy, is_label_of_a_proxy};
use skep_model::routing::proxy::{EAST_WEST_LABEL, HTTP_LABEL};
use skep_model::services::service::{Protocol, ServiceSpec};

use crate::default_rule;
use crate::settings::Settings;

/// Labels that select a service or the way to it, and define no route.
const SELECTORS: [&str; 6] = [
    "traefik.enable",
    "traefik.swarm.network",
    "traefik.docker.network",
    "traefik.tags",
    "traefik.swarm.lbswarm",
    "traefik.docker.lbswarm",
];

/// Beginnings of the environment variables that nginx-proxy and dockercloud/haproxy read.
const VARIABLES: [&str; 9] = [
    "VIRTUAL_HOST",
    "VIRTUAL_P",
    "VIRTUAL_DEST=",
    "LETSENCRYPT_HOST=",
    "HTTPS_METHOD=",
    "NETWORK_ACCESS=",
    "SERVICE_PORTS=",
    "FORCE_SSL=",
    "HTTP_BASIC_AUTH=",
];

fn label<'a>(spec: &'a ServiceSpec, name: &str) -> Option<&'a String> {
    spec.labels.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

pub fn is_traefik_label(key: &str) -> bool {
    let starts_with = |start: &str| key.get(..start.len()).is_some_and(|own| own.eq_ignore_ascii_case(start));
    starts_with("traefik.")
        && !SELECTORS.iter().any(|selector| selector.eq_ignore_ascii_case(key))
        && !starts_with("traefik.constraint-label")
}

pub(crate) fn is_own_label(key: &str) -> bool {
    key.starts_with(HTTP_LABEL) || key.starts_with(EAST_WEST_LABEL)
}

fn has_variables(spec: &ServiceSpec) -> bool {
    spec.task.containers().flat_map(|container| &container.env).any(|it| {
        ["VIRTUAL_HOST=", "VIRTUAL_HOST_MULTIPORTS=", "SERVICE_PORTS="].iter().any(|name| it.starts_with(name))
    })
}

/// Whether the service has routes under any settings.
pub fn may_have_routes(spec: &ServiceSpec) -> bool {
    has_variables(spec) || spec.labels.keys().any(|key| is_own_label(key) || is_traefik_label(key))
}

/// Whether Traefik's labels on the service count.
pub fn is_exposed(spec: &ServiceSpec, settings: &Settings) -> bool {
    let provider = &settings.provider;
    let enabled = label(spec, "traefik.enable").map(|value| value == "1" || value.eq_ignore_ascii_case("true"));
    enabled.unwrap_or(provider.exposed_by_default)
        && provider.constraints.as_ref().is_none_or(|constraints| {
            constraints.holds(&|(name, pattern)| spec.labels.get(name).is_some_and(|value| pattern.is_match(value)))
        })
}

/// The labels and variables that define routes from outside.
pub fn public_labels(spec: &ServiceSpec, settings: &Settings) -> Labels {
    let is_exposed = is_exposed(spec, settings);
    let labels =
        spec.labels.iter().filter(|(key, _)| key.starts_with(HTTP_LABEL) || (is_exposed && is_traefik_label(key)));
    let mut labels: Labels = labels.map(|(key, value)| (key.clone(), value.clone())).collect();
    // Variables that are left over from another proxy must not bypass the middlewares in labels.
    if is_exposed && labels.is_empty() && has_variables(spec) {
        let variables = spec
            .task
            .containers()
            .flat_map(|container| &container.env)
            .filter(|it| VARIABLES.iter().any(|name| it.starts_with(name)));
        labels.extend(variables.filter_map(|it| it.split_once('=')).map(|(name, value)| (name.into(), value.into())));
    }
    if let Some(template) = &settings.provider.default_rule {
        // An error is no valid rule, so the router does not exist and the text is reported.
        let rule = default_rule::rule(template, &spec.name, &spec.labels).unwrap_or_else(|error| error);
        default_rule::fill_in(&mut labels, &spec.name, &rule);
    }
    labels
}

pub fn east_west_labels(spec: &ServiceSpec) -> impl Iterator<Item = (String, String)> {
    let is_on = spec.labels.contains_key(EAST_WEST_LABEL);
    let labels = spec
        .labels
        .iter()
        .filter(move |(key, _)| key.starts_with(EAST_WEST_LABEL) || (is_on && *key == ALLOW_FROM_LABEL));
    labels.map(|(key, value)| (key.clone(), value.clone()))
}

/// The port of the service's tasks for a route that names none, if the service publishes any.
pub fn lowest_published_port(spec: &ServiceSpec) -> Option<u16> {
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    ports.filter(|port| port.protocol == Protocol::Tcp).map(|port| port.target_port).min()
}

/// The name of the network on which the proxy should reach the service.
pub fn preferred_network<'a>(spec: &'a ServiceSpec, settings: &'a Settings) -> Option<&'a String> {
    label(spec, "traefik.swarm.network")
        .or(label(spec, "traefik.docker.network"))
        .or(settings.provider.network.as_ref())
}

/// The hosts in the URLs that the proxy would call. They may be services without labels of their own.
pub fn called_hosts(labels: &Labels) -> impl Iterator<Item = String> {
    let is_url =
        |key: &str| key.rsplit('.').next().is_some_and(|last| ["url", "address"].contains(&&*last.to_lowercase()));
    let urls = labels.iter().filter(move |(key, value)| value.find(':').is_some_and(|at| at > 0) && is_url(key));
    urls.filter_map(|(_, url)| {
        Some(url.trim().parse::<Uri>().ok()?.host()?.trim_start_matches("tasks.").to_lowercase())
    })
}

/// Whether the service is itself a proxy that reads these labels. A job is none, whatever its command, and so neither
/// is a one-off run or the loader of a dump.
pub fn is_other_proxy(spec: &ServiceSpec) -> bool {
    if spec.mode.is_job() || spec.labels.contains_key(LOADER_LABEL) {
        return false;
    }
    let has_web_port =
        spec.endpoint.iter().flat_map(|it| &it.ports).any(|port| [80, 443].contains(&port.published_port));
    spec.task.containers().any(|container| {
        let words = container.command.iter().chain(&container.args).map(String::as_str);
        OtherProxy::of(&container.image, words).is_some()
            || (has_web_port && container.mounts.iter().any(|mount| mount.source.ends_with("/docker.sock")))
    })
}

/// The labels and variables that could define routes, for this proxy or for one that reads containers' labels.
pub fn route_definitions(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &str)> {
    let is_route = |key: &str| is_own_label(key) || is_label_of_a_proxy(key);
    let of_containers = spec.task.containers().flat_map(|container| &container.labels);
    let labels = spec.labels.iter().chain(of_containers).filter(move |(key, _)| is_route(key));
    let variables = spec
        .task
        .containers()
        .flat_map(|container| &container.env)
        .filter(|it| VARIABLES.iter().any(|name| it.starts_with(name)));
    labels.map(|(key, value)| (&**key, &**value)).chain(variables.filter_map(|it| it.split_once('=')))
}
