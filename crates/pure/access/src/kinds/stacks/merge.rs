//! Applies a change of variables to a service, by a three-way merge.
//!
//! The same Compose files are loaded with the old variables and with the new. Only the fields in which the two results
//! differ are written to the service. So it keeps all else: an edit by hand, a newer image, or the release that a
//! rollback has chosen.

use serde_json::Value;
use skep_model::deploys::stack::StackService;

use crate::denied::{Denied, Result};

/// Returns `onto` with the changes from `old` to `new`.
pub(super) fn services(old: &StackService, new: &StackService, onto: &StackService) -> Result<StackService> {
    let failed = |error: serde_json::Error| {
        // The error's own text could quote a password.
        Denied::BadRequest(format!(
            "the variables cannot be put into {}, which has changed too much ({:?}): deploy the stack from its files",
            onto.spec.name,
            error.classify()
        ))
    };
    let [old_tree, new_tree, onto_tree] = [old, new, onto].map(serde_json::to_value);
    let merged = trees(&old_tree.map_err(failed)?, new_tree.map_err(failed)?, onto_tree.map_err(failed)?);
    let mut merged: StackService = serde_json::from_value(merged).map_err(failed)?;
    for (name, container) in merged.spec.task.containers_mut() {
        let [Some(old), Some(new), Some(onto)] = [old, new, onto].map(|it| it.spec.task.container_named(name)) else {
            continue;
        };
        container.env = lists([&old.env, &new.env, &onto.env], |line| line.split('=').next().unwrap_or_default());
        container.secrets = lists([&old.secrets, &new.secrets, &onto.secrets], |used| &used.file.name);
        container.configs = lists([&old.configs, &new.configs, &onto.configs], |used| &used.file.name);
        container.shipped = lists([&old.shipped, &new.shipped, &onto.shipped], |files| &files.target);
        if old.image == new.image {
            container.image.clone_from(&onto.image);
        }
    }
    Ok(merged)
}

/// Merges objects field by field. Any other value is taken whole.
fn trees(old: &Value, new: Value, onto: Value) -> Value {
    match (old, new, onto) {
        (old, new, onto) if *old == new => onto,
        (Value::Object(old), Value::Object(new), Value::Object(mut onto)) => {
            onto.retain(|key, _| new.contains_key(key) || !old.contains_key(key));
            for (key, new) in new {
                let merged = match (old.get(&key), onto.remove(&key)) {
                    (Some(old), Some(onto)) => Some(trees(old, new, onto)),
                    (Some(old), None) if *old == new => None,
                    _ => Some(new),
                };
                onto.extend(merged.map(|value| (key, value)));
            }
            Value::Object(onto)
        }
        (_, new, _) => new,
    }
}

/// Merges lists item by item. The result has the order of `new`, so that it equals that of a later deploy.
fn lists<T: Clone + PartialEq>([old, new, onto]: [&Vec<T>; 3], key: fn(&T) -> &str) -> Vec<T> {
    if old == new {
        return onto.clone();
    }
    let find = |list: &'_ [T], item: &T| list.iter().position(|other| key(other) == key(item));
    let of_new = new.iter().filter_map(|item| match find(old, item) {
        Some(at) if old[at] == *item => find(onto, item).map(|at| &onto[at]),
        Some(_) | None => Some(item),
    });
    let added_by_hand = onto.iter().filter(|item| find(old, item).is_none() && find(new, item).is_none());
    of_new.chain(added_by_hand).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(image: &str, env: &[&str], labels: &[(&str, &str)]) -> StackService {
        let mut entry = StackService::default();
        entry.spec.task.container.image = image.to_owned();
        entry.spec.task.container.env = env.iter().map(|&line| line.to_owned()).collect();
        entry.spec.labels = labels.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
        entry
    }

    #[test]
    fn only_what_the_variables_change_is_written() {
        let old = service("app:2", &["A=1", "GONE=1", "KEY=old", "REMOVED_BY_HAND=1"], &[("site", "a"), ("gone", "1")]);
        let new = service("app:2", &["A=1", "B=2", "KEY=new", "REMOVED_BY_HAND=1"], &[("site", "b")]);
        let onto =
            service("app:1", &["A=9", "GONE=1", "KEY=older", "OWN=1"], &[("site", "a"), ("gone", "1"), ("x", "")]);
        let expected = service("app:1", &["A=9", "B=2", "KEY=new", "OWN=1"], &[("site", "b"), ("x", "")]);
        assert_eq!(services(&old, &new, &onto).unwrap(), expected);
        assert_eq!(services(&old, &new, &old).unwrap(), new);
    }
}
