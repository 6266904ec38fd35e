//! Rules of `POST /volumes/create`, which also hold for the volumes that a container's mounts create.

use std::collections::BTreeMap;

use skep_model::names::is_volume_name;

use super::{Refusal, first, when};

/// `local_options` is `None` for a volume of a plugin, which checks its options itself.
pub(crate) fn create(name: &str, local_options: Option<&BTreeMap<String, String>>) -> Refusal {
    let reason = first(vec![
        when(name.len() == 1, "volume name is too short, names should be at least two alphanumeric characters"),
        (!is_volume_name(name)).then(|| {
            format!(
                "{name:?} includes invalid characters for a local volume name, only \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are \
                 allowed. If you intended to pass a host directory, use absolute path"
            )
        }),
        local_options.and_then(local),
    ])?;
    Some(format!("create {name}: {reason}"))
}

fn local(options: &BTreeMap<String, String>) -> Refusal {
    let needs = |option: &str, other: &str| {
        (options.contains_key(option) && !options.contains_key(other))
            .then(|| format!("missing required option: {other:?}"))
    };
    let unknown = options.keys().find(|key| !matches!(key.as_str(), "type" | "device" | "o" | "size"));
    first(vec![
        unknown.map(|key| format!("invalid option: {key:?}")),
        when(options.contains_key("size"), "quota size requested but no quota support"),
        needs("device", "type"),
        needs("type", "device"),
        needs("o", "device"),
    ])
}
