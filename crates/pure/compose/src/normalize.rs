//! Adds what a Compose project only implies: the default network, implicit dependencies, the names of resources, and
//! values from the environment.

use crate::convert::convert;
use crate::model::CONTENT_OF_VARIABLE;
use crate::problem::Problem;
use crate::reader::Reader;
use crate::schema::PROJECT;
use crate::tree::{Node, Value};
use crate::variables::Variables;
use crate::{limits, path};

/// Turns a model into the tree of a project that still has all its services.
pub(crate) fn normalize(
    reader: &mut Reader,
    variables: &Variables,
    name: &str,
    root: &mut Node,
) -> Result<(), Problem> {
    root.insert("name", Node::new(name.into(), &root.at));
    root.set_default("services", root.empty_map().value);
    add_default_network(root);
    for section in ["networks", "volumes", "secrets", "configs"] {
        for (key, resource) in root.map_mut(section) {
            let default = if resource.flag("external") { key.clone() } else { format!("{name}_{key}") };
            reader.spend(limits::VALUES_PER_MAPPING, default.len(), resource.key_position())?;
            resource.set_default("name", Value::Text(default));
        }
    }
    for (_, service) in root.map_mut("services") {
        let implied = service.list("links").len() + service.list("volumes_from").len();
        reader.spend((1 + implied) * limits::VALUES_PER_MAPPING, 0, service.key_position())?;
        add_implied_dependencies(service);
        add_defaults(reader, service)?;
    }

    // The conversion drops every key that is not in the table, so these are put back after it.
    let mut extras: Vec<(&str, String, Node)> = Vec::new();
    for section in ["secrets", "configs"] {
        for (key, resource) in root.map_mut(section) {
            extras.extend(resource.remove(CONTENT_OF_VARIABLE).map(|content| (section, key.clone(), content)));
        }
    }
    let extensions = root.entries_mut().filter(|(key, _)| key.starts_with("x-"));
    let extensions: Vec<(String, Node)> = extensions.map(|(key, value)| (key.clone(), std::mem::take(value))).collect();
    let mut of_services: Vec<(String, String, Node)> = Vec::new();
    for (name, service) in root.map_mut("services") {
        let own = service.entries_mut().filter(|(key, _)| key.starts_with("x-skep"));
        of_services.extend(own.map(|(key, value)| (name.clone(), key.clone(), std::mem::take(value))));
    }
    convert(reader, &PROJECT, root)?;
    for (name, key, value) in of_services {
        if let Some(service) = root.find_mut(&["services", &name]) {
            service.insert(&key, value);
        }
    }
    for (key, value) in extensions {
        root.insert(&key, value);
    }
    for (section, key, content) in extras {
        if let Some(resource) = root.find_mut(&[section, &key]).filter(|resource| resource.get("environment").is_some())
        {
            resource.insert("content", content);
        }
    }

    for (_, service) in root.map_mut("services") {
        for (name, value) in service.map_mut("environment") {
            inherit(reader, variables, name, value)?;
        }
        let Some(build) = service.get_mut("build") else { continue };
        let Some(mut arguments) = build.remove("args") else { continue };
        for (name, value) in arguments.entries_mut() {
            inherit(reader, variables, name, value)?;
        }
        // An argument without a value keeps the Dockerfile's default.
        arguments.retain(&mut |_, value| !value.is_null());
        if arguments.entries().next().is_some() {
            build.insert("args", arguments);
        }
    }
    Ok(())
}

/// Gives a name without a value that of the variable.
fn inherit(reader: &mut Reader, variables: &Variables, name: &str, node: &mut Node) -> Result<(), Problem> {
    if node.is_null()
        && let Some(value) = variables.get(name)
    {
        reader.spend(0, value.len(), &node.at)?;
        node.value = Value::Text(value);
        node.is_private = true;
    }
    Ok(())
}

fn add_default_network(root: &mut Node) {
    let mut first_user = None;
    for (_, service) in root.map_mut("services") {
        if service.get("provider").is_some() || service.get("network_mode").is_some() {
            continue;
        }
        let at = service.key_position().clone();
        if service.map("networks").next().is_none() {
            let mut networks = Node::new(Value::Null, &at);
            networks.set_default("default", Value::Null);
            service.insert("networks", networks);
        }
        if service.find(&["networks", "default"]).is_some() {
            first_user.get_or_insert(at);
        }
    }
    if let Some(at) = first_user {
        let mut networks = root.remove("networks").unwrap_or_else(|| Node::new(Value::Null, &at));
        if networks.get("default").is_none() {
            networks.insert("default", Node::new(Value::Null, &at));
        }
        root.insert("networks", networks);
    }
}

/// Adds to `depends_on` the services whose names, namespaces or volumes this one uses.
fn add_implied_dependencies(service: &mut Node) {
    let mut dependencies = service.remove("depends_on").unwrap_or_else(|| service.empty_map());
    let mut add = |name: &str, cause: &Node, restarts: bool| {
        if dependencies.get(name).is_none() {
            let mut dependency = cause.derive(Value::Null);
            dependency.set_default("condition", "service_started".into());
            dependency.set_default("restart", Value::Bool(restarts));
            dependency.set_default("required", Value::Bool(true));
            dependencies.insert(name, dependency);
        }
    };
    for link in service.list("links") {
        let text = link.printed();
        add(text.split_once(':').filter(|(_, alias)| !alias.contains(':')).map_or(&text, |(name, _)| name), link, true);
    }
    for namespace in ["network_mode", "ipc", "pid", "uts"].iter().filter_map(|key| service.get(key)) {
        if let Some(name) = namespace.printed().strip_prefix("service:") {
            add(name, namespace, true);
        }
    }
    for source in service.list("volumes_from") {
        let text = source.printed();
        if !text.starts_with("container:") {
            add(text.split(':').next().unwrap_or_default(), source, false);
        }
    }
    service.insert("depends_on", dependencies);
}

fn add_defaults(reader: &mut Reader, service: &mut Node) -> Result<(), Problem> {
    if let Some(build) = service.get_mut("build").filter(|build| build.get("dockerfile_inline").is_none()) {
        build.set_default("dockerfile", "Dockerfile".into());
    }
    for mount in service.list_mut("volumes") {
        if let Some(Value::Text(target)) = mount.get_mut("target").map(|target| &mut target.value) {
            *target = path::clean(target);
        }
        if let Some(bind) = mount.get_mut("bind").filter(|bind| bind.flag("create_host_path")) {
            bind.remove("create_host_path");
        }
    }
    if let Some(image) = service.get("image").cloned() {
        for step in service.list_mut("pre_start").iter_mut().filter(|step| step.get("image").is_none()) {
            step.insert("image", reader.copy(&image, &step.at)?);
        }
    }
    Ok(())
}
