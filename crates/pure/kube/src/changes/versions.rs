//! Tracks the `resourceVersion` of Kubernetes objects that are partly computed, such as a Deployment with its status. A
//! computed part can change without a write to the stored object.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::Value;
use skep_kubeapi::Resource;

use super::step::{Step, locked};
use crate::json::Json;
use crate::meta;

/// Limit of the objects that a read compares to catch up with a kind that nobody watches.
const MAX_COMPARED: usize = 300;

/// The last change of each object of one kind.
pub struct Versions(Mutex<Known>);

struct Known {
    /// Objects that have not changed since this index have its version. That is never lower than an earlier answer's.
    since: u64,
    until: u64,
    changed_at: BTreeMap<(String, String), u64>,
}

impl Known {
    fn from(index: u64) -> Self {
        Self { since: index, until: index, changed_at: BTreeMap::new() }
    }
}

impl Versions {
    pub(super) fn new(index: u64) -> Self {
        Self(Mutex::new(Known::from(index)))
    }

    pub(super) fn advance(
        &self,
        resource: &'static Resource,
        index: u64,
        steps_after: &dyn Fn(u64) -> Option<Vec<Arc<Step>>>,
    ) {
        let mut known = locked(&self.0);
        if known.until >= index {
            return;
        }
        let is_affordable = |steps: &Vec<Arc<Step>>| {
            let mut due = steps.iter().take_while(|step| step.index() <= index);
            due.try_fold(MAX_COMPARED, |left, step| left.checked_sub(step.cost(resource))).is_some()
        };
        let Some(steps) = steps_after(known.until).filter(is_affordable) else {
            *known = Known::from(index);
            return;
        };
        for step in steps.iter().take_while(|step| step.index() <= index) {
            for change in step.changes(resource).iter() {
                let key = (change.namespace.clone(), change.name.clone());
                if change.new.is_some() {
                    known.changed_at.insert(key, step.index());
                } else {
                    known.changed_at.remove(&key);
                }
            }
        }
        known.until = index;
    }

    /// `index` is that of the View that the object was read from, which may be an older one.
    pub(super) fn stamp(&self, object: &mut Value, index: u64) {
        let known = locked(&self.0);
        let key = (object.namespace().to_owned(), object.name().to_owned());
        let changed_at = known.changed_at.get(&key).copied().unwrap_or(known.since);
        // An object that was deleted since has no entry, and keeps the version of its newest part.
        let of_parts = meta::index_of(object).filter(|_| known.until > index && !known.changed_at.contains_key(&key));
        object["metadata"]["resourceVersion"] = meta::version(changed_at.max(of_parts.unwrap_or(0)).min(index)).into();
    }
}
