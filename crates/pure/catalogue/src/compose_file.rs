//! Adapts a template's Compose file to skep. The rest of the file stays as its authors wrote it.

use std::collections::BTreeMap;

use skep_compose::{Node, Value, read_yaml};

use crate::routes::{self, Route};
use crate::{Result, yaml_edit};

/// The network on which Dokploy's proxy reaches services. skep's proxy reaches them on any network.
const PROXY_NETWORK: &str = "dokploy-network";

pub(crate) fn parse(text: &str) -> Result<Node> {
    let documents = read_yaml("docker-compose.yml", text.to_owned()).map_err(|problem| problem.to_string())?;
    match <[Node; 1]>::try_from(documents) {
        Ok([root]) if root.map("services").next().is_some() => Ok(root),
        _ => Err("docker-compose.yml must be one YAML document with services".to_owned()),
    }
}

/// Dokploy keeps a template's files beside the project's folder. Here they are inside it.
pub(crate) fn with_own_files(text: &str) -> String {
    text.replace("../files", "./files")
}

pub(crate) fn adapt(text: &str, routes: &[Route<'_>]) -> Result<String> {
    let original = parse(text)?;
    if let Some(route) = routes.iter().find(|route| original.find(&["services", &route.wanted.service]).is_none()) {
        return Err(format!("a domain leads to the service {}, which the Compose file lacks", route.wanted.service));
    }
    let mut root = original.clone();
    // The folder names the stack. With its own name, a template could replace another stack.
    root.remove("name");
    root.remove("version");
    if let Some(networks) = root.get_mut("networks")
        && networks.remove(PROXY_NETWORK).is_some()
        && networks.entries().next().is_none()
    {
        root.remove("networks");
    }
    for (name, service) in root.map_mut("services") {
        leave_proxy_network(service);
        let routed = routes.iter().filter(|route| route.wanted.service == *name);
        unpublish(service, &Vec::from_iter(routed.map(|route| i64::from(route.wanted.port))));
        add_labels(service, routes::labels(routes, name));
    }
    Ok(yaml_edit::rewrite(text, &original, &root))
}

fn leave_proxy_network(service: &mut Node) {
    for network in service.list_mut("networks").iter_mut().filter(|network| network.as_str() == Some(PROXY_NETWORK)) {
        network.value = "default".into();
    }
    let Some(networks) = service.get_mut("networks") else { return };
    if let Some(options) = networks.remove(PROXY_NETWORK) {
        networks.insert("default", options);
    }
    if let Value::List(names) = &mut networks.value {
        let mut has_default = false;
        names.retain(|name| name.as_str() != Some("default") || !std::mem::replace(&mut has_default, true));
    }
}

/// Removes entries such as `3000` from `ports` if a domain leads to that port. Templates write them by custom, and they
/// would serve the site a second time, without HTTPS, on a random port of every host.
fn unpublish(service: &mut Node, routed: &[i64]) {
    let Some(Value::List(ports)) = service.get_mut("ports").map(|ports| &mut ports.value) else { return };
    ports.retain(|port| port.as_int().is_none_or(|port| !routed.contains(&port)));
    if ports.is_empty() {
        service.remove("ports");
    }
}

fn add_labels(service: &mut Node, labels: BTreeMap<String, String>) {
    if labels.is_empty() {
        return;
    }
    let mut all = service.remove("labels").unwrap_or_default();
    for (key, value) in labels {
        match &mut all.value {
            Value::List(items) => items.push(service.derive_text(&format!("{key}={value}"))),
            _ => all.insert(&key, service.derive_text(&value)),
        }
    }
    service.insert("labels", all);
}

/// Returns the variables that are written as `${NAME:?REASON}` or `${NAME?REASON}`, with their reasons.
pub(crate) fn required_variables(node: &Node) -> BTreeMap<String, String> {
    let inner = node.items().iter().chain(node.entries().map(|(_, inner)| inner));
    let mut required = BTreeMap::from_iter(inner.flat_map(required_variables));
    for expression in node.as_str().unwrap_or_default().replace("$$", "").split("${").skip(1) {
        let rest = expression.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric() || letter == '_');
        let name = &expression[..expression.len() - rest.len()];
        if let Some(reason) = rest.strip_prefix(":?").or_else(|| rest.strip_prefix('?')) {
            required.insert(name.to_owned(), reason.split('}').next().unwrap_or_default().to_owned());
        }
    }
    required
}
