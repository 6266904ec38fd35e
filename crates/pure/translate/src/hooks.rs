//! Translates the Compose keys `post_start` and `pre_stop`, which run commands in the service's own container.

use skep_compose::Node;
use skep_model::services::lifecycle::Hook;

use crate::input::Service;
use crate::values::{scalar, string, strings};

pub(crate) fn translate(service: &mut Service<'_>) {
    let [post_start, pre_stop] =
        ["post_start", "pre_stop"].map(|key| Vec::from_iter(service.node.list(key).iter().map(hook)));
    if !post_start.is_empty() || !pre_stop.is_empty() {
        let lifecycle = &mut service.requested.spec.pod_mut().main;
        lifecycle.post_start = post_start;
        lifecycle.pre_stop = pre_stop;
    }
}

fn hook(node: &Node) -> Hook {
    let variable = |(name, value): (&str, &Node)| {
        if value.is_null() { name.to_owned() } else { format!("{name}={}", scalar(value)) }
    };
    Hook {
        command: strings(node, "command"),
        user: string(node, "user"),
        dir: string(node, "working_dir"),
        env: node.map("environment").map(variable).collect(),
        is_privileged: node.flag("privileged"),
        action: None,
    }
}
