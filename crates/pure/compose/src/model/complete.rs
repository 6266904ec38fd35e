//! The last steps after a project's Compose files are merged: adds defaults, checks keys that exclude each other, and
//! looks up variables that are given by name only, as in `environment: [NAME]`.

use std::net::IpAddr;

use crate::problem::Problem;
use crate::reader::Reader;
use crate::tree::{Node, Value};
use crate::variables::Variables;

/// Key under which a secret or config keeps the value of its variable until the load ends. As an extension it passes
/// the checks of an including file.
pub(crate) const CONTENT_OF_VARIABLE: &str = "x-#value";

const DEVICE_REQUESTS: [&[&str]; 2] = [&["gpus"], &["deploy", "resources", "reservations", "devices"]];

pub(super) fn add_defaults(model: &mut Node) {
    for (_, service) in model.map_mut("services") {
        if let Some(build) = service.get_mut("build") {
            build.set_default("context", ".".into());
        }
        for secret in service.list_mut("secrets") {
            if let (Some(source), None) = (secret.get("source"), secret.get("target")) {
                secret.insert("target", source.derive_text(&format!("/run/secrets/{}", source.printed())));
            }
        }
        for port in service.list_mut("ports") {
            port.set_default("protocol", "tcp".into());
            port.set_default("mode", "ingress".into());
        }
        for keys in DEVICE_REQUESTS {
            for request in service.find_mut(keys).map_or(&mut [][..], Node::items_mut) {
                if request.get("device_ids").is_none() {
                    request.set_default("count", "all".into());
                }
            }
        }
    }
}

pub(super) fn check_combinations(model: &Node) -> Result<(), Problem> {
    for (_, volume) in model.map("volumes").filter(|(_, volume)| volume.flag("external")) {
        let is_setting = |key: &str| !matches!(key, "name" | "external") && !key.starts_with("x-");
        if let Some((key, value)) = volume.entries().find(|(key, _)| is_setting(key)) {
            return Err(Problem::at(value.key_position(), format!("an external volume cannot have {key}: remove one")));
        }
    }
    for (section, sources) in
        [("secrets", &["file", "environment"][..]), ("configs", &["file", "environment", "content"])]
    {
        for (name, resource) in model.map(section) {
            let count = sources.iter().filter(|key| resource.get(key).is_some()).count();
            let comes_from_elsewhere = resource.get("driver").is_some() || resource.get("external").is_some();
            if count > 1 || (count == 0 && !comes_from_elsewhere) {
                let message = format!("{name:?} in {section} needs exactly one of {}", sources.join(", "));
                return Err(Problem::at(resource.key_position(), message));
            }
        }
    }
    model.map("services").try_for_each(|(_, service)| check_service(service))
}

fn check_service(service: &Node) -> Result<(), Problem> {
    for address in service.list("ports").iter().filter_map(|port| port.get("host_ip")) {
        if address.printed().parse::<IpAddr>().is_err() {
            return Err(address.problem(format!("host_ip must be an IP address, not {}", address.shown())));
        }
    }
    for rule in service.find(&["develop", "watch"]).map_or(&[][..], Node::items) {
        if rule.text("path") == Some("") {
            return Err(rule.problem("the path of a watch rule must not be empty"));
        }
    }
    for request in DEVICE_REQUESTS.iter().filter_map(|keys| service.find(keys)).flat_map(Node::items) {
        if request.get("count").is_some() && request.get("device_ids").is_some() {
            return Err(request.problem("count and device_ids exclude each other: remove one"));
        }
    }
    Ok(())
}

/// Reads the variables that are named without `$`, while those of an included project are still known.
pub(super) fn read_variables(reader: &mut Reader, variables: &Variables, model: &mut Node) -> Result<(), Problem> {
    for (_, service) in model.map_mut("services") {
        for item in service.list_mut("environment") {
            if let Some(name) = item.as_str().filter(|text| !text.contains('='))
                && let Some(value) = variables.get(name)
            {
                reader.spend(0, value.len(), &item.at)?;
                item.value = Value::Text(format!("{name}={value}"));
                item.is_private = true;
            }
        }
    }
    for section in ["secrets", "configs"] {
        for (_, resource) in model.map_mut(section) {
            if let Some(name) = resource.get("environment")
                && let Some(value) = variables.get(&name.printed())
            {
                reader.spend(1, value.len(), &name.at)?;
                resource.insert(CONTENT_OF_VARIABLE, Node { is_private: true, ..name.derive(Value::Text(value)) });
            }
        }
    }
    Ok(())
}
