//! Checks that the enabled services of a project are consistent: everything that they refer to exists, and two keys for
//! the same setting do not conflict.

use std::collections::{BTreeMap, BTreeSet};

use crate::problem::Problem;
use crate::select::references;
use crate::tree::Node;

/// Keys of a service, each with the place in `deploy` that means the same.
const SYNONYMS: [(&str, &[&str]); 5] = [
    ("scale", &["deploy", "replicas"]),
    ("cpus", &["deploy", "resources", "limits", "cpus"]),
    ("mem_limit", &["deploy", "resources", "limits", "memory"]),
    ("mem_reservation", &["deploy", "resources", "reservations", "memory"]),
    ("pids_limit", &["deploy", "resources", "limits", "pids"]),
];

/// `disabled` has the sorted names of the services that no profile enables.
pub(crate) fn check(root: &Node, disabled: &[String]) -> Result<(), Problem> {
    let mut container_names = BTreeMap::new();
    for (name, service) in root.map("services") {
        check_references(root, disabled, name, service)?;
        check_service(name, service)?;
        check_mounts(service)?;
        if let Some(build) = service.get("build") {
            check_build(root, service, build)?;
        }
        if let Some(container) = service.get("container_name")
            && let Some(other) = container_names.insert(container.printed(), name)
        {
            return Err(container.problem(format!("the service {other:?} has this container_name too: change one")));
        }
    }
    for (name, secret) in root.map("secrets") {
        if !secret.flag("external") && secret.get("file").is_none() && secret.get("environment").is_none() {
            return Err(Problem::at(secret.key_position(), format!("the secret {name:?} needs file or environment")));
        }
    }
    check_cycles(root)
}

fn check_references(root: &Node, disabled: &[String], name: &str, service: &Node) -> Result<(), Problem> {
    for reference in references(service) {
        if root.find(&[reference.section, reference.name]).is_none() {
            let (section, shown) = (reference.section, reference.origin.shown_key(reference.name));
            let kind = section.trim_end_matches('s');
            let message =
                format!("service {name:?} refers to undefined {kind} {shown}: add it to the top-level {section}");
            let is_key = matches!(section, "networks" | "models");
            return Err(Problem::at(
                if is_key { reference.origin.key_position() } else { &reference.origin.at },
                message,
            ));
        }
    }
    for (other, dependency) in service.map("depends_on") {
        let is_disabled = disabled.binary_search_by(|name| name.as_str().cmp(other)).is_ok();
        let shares_network = service.text("network_mode").and_then(|mode| mode.strip_prefix("service:")) == Some(other);
        let shown = dependency.shown_key(other);
        let message = match root.find(&["services", other]) {
            Some(_) => continue,
            None if !is_disabled => format!("service {name:?} depends on undefined service {shown}"),
            None if !dependency.flag("required") && !shares_network => continue,
            None => format!("service {name:?} depends on {shown}, which no active profile enables: add --profile"),
        };
        return Err(Problem::at(dependency.key_position(), message));
    }
    Ok(())
}

fn check_service(name: &str, service: &Node) -> Result<(), Problem> {
    if ["image", "build", "provider"].iter().all(|key| service.get(key).is_none()) {
        return Err(Problem::at(service.key_position(), format!("service {name:?} has neither an image nor a build")));
    }
    if let (Some(mode), Some(_)) = (service.get("network_mode"), service.get("networks")) {
        return Err(mode.problem("network_mode and networks exclude each other: remove one"));
    }
    if let Some(kind) = service.get("healthcheck").and_then(|check| check.list("test").first())
        && !matches!(kind.as_str(), Some("CMD" | "CMD-SHELL" | "NONE"))
    {
        return Err(kind.problem("the test of a healthcheck must begin with CMD, CMD-SHELL or NONE"));
    }
    for (key, path) in SYNONYMS {
        // With limits in `deploy`, an absent one counts as 0. Only `replicas` may be left out.
        let group = service.find(&path[..path.len() - 1]).filter(|_| key != "scale");
        let other = service.find(path);
        if let Some(value) = service.get(key)
            && (other.is_some() || group.is_some())
            && other != Some(value)
        {
            return Err(value.problem(format!("{key} and {} differ: use only the second", path.join("."))));
        }
    }
    let replicas = service.get("scale").or(service.find(&["deploy", "replicas"])).and_then(Node::as_int);
    if let Some(container) = service.get("container_name").filter(|_| replicas > Some(1)) {
        return Err(container.problem("a service with container_name can have only one replica: remove the name"));
    }
    for rule in service.get("develop").map_or(&[][..], |develop| develop.list("watch")) {
        if rule.get("target").is_none() && !matches!(rule.text("action"), Some("rebuild" | "restart")) {
            return Err(rule.problem("a watch rule that syncs needs the key target"));
        }
    }
    Ok(())
}

fn check_mounts(service: &Node) -> Result<(), Problem> {
    let tmpfs = service.list("tmpfs").iter().map(|item| (item.as_str().and_then(|text| text.split(':').next()), item));
    let volumes = service.list("volumes").iter().map(|mount| (mount.text("target"), mount));
    let mut targets = BTreeMap::new();
    for (target, mount) in tmpfs.chain(volumes) {
        if let Some(earlier) = targets.insert(target.unwrap_or_default().to_owned(), mount) {
            return Err(mount.problem(format!("this target is already mounted at {}: remove one", earlier.at)));
        }
    }
    Ok(())
}

fn check_build(root: &Node, service: &Node, build: &Node) -> Result<(), Problem> {
    if let (Some(file), Some(_)) = (build.get("dockerfile"), build.get("dockerfile_inline")) {
        return Err(file.problem("dockerfile and dockerfile_inline exclude each other: remove one"));
    }
    for (_, context) in build.map("additional_contexts") {
        if let Some(other) = context.printed().strip_prefix("service:")
            && root.find(&["services", other, "build"]).is_none()
        {
            return Err(context.problem(format!("{} is no enabled service with a build", context.shown_key(other))));
        }
    }
    let platforms = build.list("platforms");
    match service.get("platform") {
        Some(platform) if !platforms.is_empty() && !platforms.contains(platform) => {
            Err(platform.problem("build.platforms must include the service's platform"))
        }
        _ => Ok(()),
    }
}

/// Searches depth first, with a stack of its own, since a chain of dependencies has no limit.
fn check_cycles(root: &Node) -> Result<(), Problem> {
    let mut finished = BTreeSet::new();
    for (name, service) in root.map("services") {
        let mut stack = vec![(name, service.map("depends_on"))];
        let mut on_stack = BTreeSet::from([name]);
        while let Some((current, dependencies)) = stack.last_mut() {
            let Some((next, dependency)) = dependencies.next() else {
                finished.insert(*current);
                on_stack.remove(current);
                stack.pop();
                continue;
            };
            if on_stack.contains(next) {
                let names: Vec<&str> = stack.iter().map(|(name, _)| *name).skip_while(|name| *name != next).collect();
                let message = format!("dependency cycle detected: {} -> {next}", names.join(" -> "));
                return Err(Problem::at(dependency.key_position(), message));
            }
            if let Some(service) = root.find(&["services", next]).filter(|_| !finished.contains(next)) {
                on_stack.insert(next);
                stack.push((next, service.map("depends_on")));
            }
        }
    }
    Ok(())
}
