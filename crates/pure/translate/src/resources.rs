//! Translates the Compose keys for resource limits, reservations and placement.

use skep_compose::Node;
use skep_model::nodes::constraint::Constraint;
use skep_model::nodes::generic::GenericResource;
use skep_model::services::task::{Placement, Platform, ResourceRequirements, Resources};

use crate::input::{Input, Result, Service};
use crate::values::{given, int, scalar, string};

pub(crate) fn translate(input: &Input<'_>, service: &mut Service<'_>) -> Result<()> {
    let task = &mut service.requested.spec.task;
    task.resources = Some(requirements(input, service.node)?);
    task.placement = Some(placement(input, service.node)?);
    Ok(())
}

fn requirements(input: &Input<'_>, node: &Node) -> Result<ResourceRequirements> {
    let section = |key: &str| node.find(&["deploy", "resources", key]);
    let mut limits = section("limits").map(|limits| amounts(limits, ["cpus", "memory", "pids"]));
    let plain = amounts(node, ["cpus", "mem_limit", "pids_limit"]);
    if plain != Resources::default() {
        // The loader has refused a limit that both places have with different values.
        let limits = limits.get_or_insert_default();
        limits.nano_cpus = limits.nano_cpus.max(plain.nano_cpus);
        limits.memory_bytes = limits.memory_bytes.max(plain.memory_bytes);
        limits.pids = limits.pids.max(plain.pids);
    }
    let reservations = section("reservations");
    let generic = reservations.into_iter().flat_map(|reserved| reserved.list("generic_resources"));
    let generic = generic.filter_map(|resource| resource.get("discrete_resource_spec"));
    Ok(ResourceRequirements {
        limits,
        reservations: reservations.map(|reserved| amounts(reserved, ["cpus", "memory", "pids"])),
        generic: generic
            .map(|resource| GenericResource::Discrete { kind: string(resource, "kind"), value: int(resource, "value") })
            .collect(),
        swap_bytes: swap(input, node, limits.map_or(0, |limits| limits.memory_bytes))?,
        memory_swappiness: given(node, "mem_swappiness").and_then(Node::as_int),
    })
}

/// A negative amount means no limit, as 0 does.
fn amounts(node: &Node, [cpus, memory, pids]: [&str; 3]) -> Resources {
    // Compose keeps CPUs as a float of 32 bits, whose digits after the sixth are noise.
    let micro_cpus = (node.get(cpus).and_then(Node::as_float).unwrap_or(0.0) * 1e6).round() as i64;
    Resources {
        nano_cpus: micro_cpus.max(0).saturating_mul(1000),
        memory_bytes: int(node, memory).max(0),
        pids: int(node, pids).max(0),
    }
}

/// Compose gives the sum of memory and swap, and a service has the swap alone.
fn swap(input: &Input<'_>, node: &Node, memory: i64) -> Result<Option<i64>> {
    let Some(limit) = given(node, "memswap_limit") else { return Ok(None) };
    match limit.as_int().unwrap_or(0) {
        0 => Ok(None),
        ..0 => Ok((memory > 0).then_some(-1)),
        total if memory > 0 && total >= memory => Ok(Some(total - memory)),
        _ => Err(input.refuse(limit, "memswap_limit includes the memory: set `mem_limit`, and no more than this")),
    }
}

fn placement(input: &Input<'_>, node: &Node) -> Result<Placement> {
    let mut placement = Placement::default();
    if let Some(rules) = node.find(&["deploy", "placement"]) {
        for constraint in rules.list("constraints") {
            let text = scalar(constraint);
            if text.parse::<Constraint>().is_err() {
                let form = "write it as `node.labels.zone == a` or `node.role != manager`";
                return Err(input.refuse(constraint, format!("{} is not a constraint: {form}", constraint.shown())));
            }
            placement.constraints.push(text);
        }
        placement.preferences = rules.list("preferences").iter().map(|rule| string(rule, "spread")).collect();
        placement.max_replicas = input.count(rules, "max_replicas_per_node")?.unwrap_or(0);
    }
    let built = node.get("build").map(|build| build.list("platforms")).unwrap_or_default();
    for value in given(node, "platform").map_or(built, std::slice::from_ref) {
        placement.platforms.push(platform(input, value)?);
    }
    Ok(placement)
}

/// Nodes report no variant of their architecture, so `linux/arm/v7` is `linux/arm`.
fn platform(input: &Input<'_>, value: &Node) -> Result<Platform> {
    let text = scalar(value).to_ascii_lowercase();
    let architecture = match text.split('/').collect::<Vec<_>>()[..] {
        ["linux"] => "",
        ["linux", architecture, ..] => architecture,
        [architecture] if !matches!(architecture, "windows" | "darwin") => architecture,
        _ => return Err(input.refuse(value, "nodes run only Linux containers: use a platform such as linux/amd64")),
    };
    let architecture = match architecture {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    Ok(Platform { architecture: architecture.to_owned(), os: "linux".to_owned() })
}
