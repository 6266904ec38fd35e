//! The tables of the Compose keys that a swarm refuses, and of the keys that have no effect in a swarm. Every other key
//! is translated.
//!
//! The tables name each key by its path, such as `services.*.provider`. In a path, `*` stands for any name and `[]` for
//! an item of a list. A key that is false, 0 or empty counts as not set. docs/reference/compose.md lists both tables.

use skep_compose::Node;

use crate::input::{Input, Result};
use crate::values::is_set;

const ONLY_WINDOWS: &str = "it is for Windows containers. Remove it";
const NO_REAL_TIME: &str = "containers get no real-time budget. Remove it, or use `cpu_shares`";
const NO_MODELS: &str = "a swarm has no model runner. Run the model's server as a service";
const NO_DEVICE_OPTIONS: &str = "no driver of devices has options. Remove it";
const NO_SECRET_DRIVERS: &str = "secrets have no drivers. Use `file`, `environment` or `external`";
const NO_ATTESTATIONS: &str = "images are built without attestations";

/// Paths of refused keys, each with the reason and a way out.
pub const REFUSED: &[(&str, &str)] = &[
    (
        "services.*.provider",
        "a provider is a program on the client. Run it yourself, and pass its results as variables",
    ),
    ("services.*.models", NO_MODELS),
    ("models", NO_MODELS),
    ("services.*.use_api_socket", "a task gets no credentials of the client. Mount `/var/run/docker.sock` instead"),
    ("services.*.credential_spec", ONLY_WINDOWS),
    ("services.*.cpu_count", "it is for Windows containers. Use `cpus`"),
    ("services.*.cpu_percent", "it is for Windows containers. Use `cpus`"),
    ("services.*.cpu_rt_period", NO_REAL_TIME),
    ("services.*.cpu_rt_runtime", NO_REAL_TIME),
    ("services.*.gpus.[].options", NO_DEVICE_OPTIONS),
    ("services.*.deploy.resources.reservations.devices.[].options", NO_DEVICE_OPTIONS),
    ("services.*.networks.*.ipv6_address", "a task's IPv6 address follows from its IPv4 address. Set `ipv4_address`"),
    ("services.*.networks.*.link_local_ips", "a task has one address on a network. Remove it"),
    ("services.*.networks.*.interface_name", "interfaces are eth0, eth1 and so on. Order them with `priority`"),
    ("services.*.networks.*.gw_priority", "a task's default route is its host's. Remove it"),
    ("services.*.build.ssh", "a build gets no SSH agent. Pass a key in `build.secrets`"),
    ("services.*.build.privileged", "build steps are never privileged. Build it yourself, and name it in `image`"),
    ("secrets.*.driver", NO_SECRET_DRIVERS),
    ("secrets.*.driver_opts", NO_SECRET_DRIVERS),
];

/// Paths of keys that cause a warning and nothing else, each with the reason.
pub const WITHOUT_EFFECT: &[(&str, &str)] = &[
    ("services.*.develop", "only `docker compose watch` reads it"),
    ("services.*.attach", "a deploy shows no output of tasks; `skep logs` does"),
    ("services.*.pull_refresh_after", "a tag is looked up again by `--pull` or by `pull_policy`"),
    ("services.*.ports.[].app_protocol", "it is a note for other tools"),
    ("services.*.volumes.[].bind.selinux", "skep does not relabel files"),
    ("services.*.build.cache_to", "the nodes share their build cache, and export none"),
    ("services.*.build.provenance", NO_ATTESTATIONS),
    ("services.*.build.sbom", NO_ATTESTATIONS),
];

/// Refuses the first key of [`REFUSED`] that the project has, and warns of those of [`WITHOUT_EFFECT`].
pub(crate) fn check(input: &Input<'_>) -> Result<()> {
    for (path, reason) in REFUSED {
        if let Some(node) = find(&input.project.root, path, &is_set) {
            return Err(input.refuse_key(node, format!("{} is not supported: {reason}", last_part(path))));
        }
    }
    for (path, reason) in WITHOUT_EFFECT {
        // `attach: false` is the value that asks for something.
        if let Some(node) = find(&input.project.root, path, &|node| !node.is_null()) {
            input.warn(node, format!("{} has no effect: {reason}", last_part(path)));
        }
    }
    Ok(())
}

fn last_part(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

fn find<'a>(node: &'a Node, path: &str, counts: &dyn Fn(&Node) -> bool) -> Option<&'a Node> {
    match path.split_once('.').unwrap_or((path, "")) {
        ("", _) => counts(node).then_some(node),
        ("*", rest) => node.entries().find_map(|(_, entry)| find(entry, rest, counts)),
        ("[]", rest) => node.items().iter().find_map(|item| find(item, rest, counts)),
        (key, rest) => find(node.get(key)?, rest, counts),
    }
}
