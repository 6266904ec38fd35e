//! Makes a deploy keep the labels for routing and scheduling, such as `skep.http` and `skep.cron`, that a user has
//! set on a service by hand.
//!
//! Such a label stays until the Compose file changes it, like a replica count from `docker service scale`.

use std::collections::BTreeMap;

use skep_model::deploys::stack::StackService;
use skep_model::routing::proxy::HTTP_LABEL;
use skep_model::services::service::ServiceSpec;

/// Each with the labels below it. The schedules of backups outlive a deploy in their own record.
const KEPT: [&str; 3] = [HTTP_LABEL, "skep.domains", "skep.cron"];

/// Whether the label defines a middleware that the service's `skep.http` uses. The route would fail without it.
fn defines_own_middleware(spec: &ServiceSpec, key: &str) -> bool {
    let defined = key.strip_prefix("traefik.http.middlewares.").and_then(|rest| rest.split('.').next());
    let used = spec.labels.get("skep.http.middlewares").into_iter().flat_map(|list| list.split(','));
    used.map(str::trim).any(|name| defined == name.split('@').next())
}

fn is_kept(spec: &ServiceSpec, key: &str) -> bool {
    KEPT.iter().any(|kept| key.starts_with(kept)) || defines_own_middleware(spec, key)
}

fn in_file(entry: &StackService, key: &str) -> Option<String> {
    entry.declared_labels.get(key).cloned().unwrap_or_else(|| entry.spec.labels.get(key).cloned())
}

/// Returns [`StackService::declared_labels`] of a live service. `entries` are from its last revisions, newest first.
pub(super) fn of_live(spec: &ServiceSpec, entries: &[&StackService]) -> BTreeMap<String, Option<String>> {
    let by_hand = |(key, value): (&String, &String)| {
        let written = entries.iter().find(|entry| entry.spec.labels.get(key) == Some(value));
        let declared = in_file(written.or(entries.first())?, key);
        (declared.as_ref() != Some(value)).then(|| (key.clone(), declared))
    };
    spec.labels.iter().filter(|(key, _)| is_kept(spec, key)).filter_map(by_hand).collect()
}

/// Copies the labels that stay from `base` to a file's entry. Returns a warning for each label that is not as one of
/// the two has it.
pub(super) fn keep(base: &StackService, entry: &mut StackService) -> Vec<String> {
    let name = &base.spec.name;
    let mut warnings = Vec::new();
    for (key, declared) in &base.declared_labels {
        let Some(value) = base.spec.labels.get(key) else { continue };
        let asked_for = entry.spec.labels.get(key);
        if asked_for == declared.as_ref() && is_kept(&entry.spec, key) {
            entry.spec.labels.insert(key.clone(), value.clone());
            entry.declared_labels.insert(key.clone(), declared.clone());
            warnings
                .push(format!("{name} keeps the label {key}={value}, which was set by hand: write it into the file"));
        } else if asked_for != Some(value) {
            warnings
                .push(format!("{name} loses the label {key}={value}, which was set by hand: the file has changed it"));
        }
    }
    warnings
}
