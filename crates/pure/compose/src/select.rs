//! Reduces a project to the services of its active profiles and the resources that they use.

use std::collections::BTreeSet;

use crate::tree::Node;

/// Removes the services that neither a profile nor the `named` one enables, and returns their names.
pub(crate) fn by_profiles(root: &mut Node, profiles: &[String], named: Option<&str>) -> Vec<String> {
    let mut active: BTreeSet<&str> = profiles.iter().map(String::as_str).collect();
    // Compose splits an unset `COMPOSE_PROFILES` into one empty name, which enables `profiles: ["${UNSET}"]`.
    if active.is_empty() {
        active.insert("");
    }
    let needed = with_dependencies(root, named);
    let mut disabled = Vec::new();
    if let Some(services) = root.get_mut("services").filter(|_| !active.contains("*")) {
        services.retain(&mut |name, service| {
            let own = service.list("profiles");
            let is_enabled = own.is_empty()
                || needed.contains(name)
                || own.iter().filter_map(Node::as_str).any(|own| active.contains(own));
            if !is_enabled {
                disabled.push(name.to_owned());
            }
            is_enabled
        });
    }
    disabled
}

fn with_dependencies(root: &Node, named: Option<&str>) -> BTreeSet<String> {
    let (mut needed, mut pending) = (BTreeSet::new(), Vec::from_iter(named));
    while let Some(name) = pending.pop() {
        if let Some(service) = root.get("services").and_then(|services| services.get(name))
            && needed.insert(name.to_owned())
        {
            let required = service.map("depends_on").filter(|(_, dependency)| dependency.flag("required"));
            pending.extend(required.map(|(other, _)| other));
        }
    }
    needed
}

/// A service's use of a top-level resource.
pub(crate) struct Reference<'a> {
    pub(crate) section: &'static str,
    pub(crate) name: &'a str,
    pub(crate) origin: &'a Node,
}

pub(crate) fn references(service: &Node) -> Vec<Reference<'_>> {
    let mut references = Vec::new();
    for section in ["networks", "models"] {
        references.extend(service.map(section).map(|(name, origin)| Reference { section, name, origin }));
    }
    let build_secrets = service.get("build").map_or(&[][..], |build| build.list("secrets"));
    let lists = [
        ("volumes", service.list("volumes")),
        ("secrets", service.list("secrets")),
        ("secrets", build_secrets),
        ("configs", service.list("configs")),
    ];
    for (section, items) in lists {
        for item in items {
            let source = item.get("source");
            if section != "volumes" || (item.text("type") == Some("volume") && source.is_some()) {
                let name = source.and_then(Node::as_str).unwrap_or_default();
                references.push(Reference { section, name, origin: source.unwrap_or(item) });
            }
        }
    }
    references
}

pub(crate) fn drop_unused_resources(root: &mut Node) {
    let all = root.map("services").flat_map(|(_, service)| references(service));
    let used: BTreeSet<String> = all.map(|reference| format!("{}.{}", reference.section, reference.name)).collect();
    for section in ["networks", "volumes", "secrets", "configs", "models"] {
        let Some(mut resources) = root.remove(section) else { continue };
        resources.retain(&mut |name, _| used.contains(&format!("{section}.{name}")));
        if resources.entries().next().is_some() {
            root.insert(section, resources);
        }
    }
}
