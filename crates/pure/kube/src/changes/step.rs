//! A step in the change log for watches: an entry of the Raft log, with its effect on the objects of each kind.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use serde_json::Value;
use skep_kubeapi::Resource;
use skep_model::kubernetes::Document;
use skep_model::kubernetes::data_set::DataSet;
use skep_store::{Event, Object, View};

use super::reach::Reach;
use crate::json::Json;
use crate::read;
use crate::selectable::Selectable;

/// Estimates of the parts of the tables that a View does not share with the next, and of a replaced object.
const VIEW_BYTES: usize = 12 << 10;
const OBJECT_BYTES: usize = 1 << 10;

/// The group, the version and the plural.
pub(super) type KindKey = [&'static str; 3];
type Changes = Arc<[Change]>;

pub(super) fn key_of(resource: &Resource) -> KindKey {
    [resource.group, resource.version, resource.plural]
}

pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub struct Step {
    pub(super) before: View,
    pub(super) after: View,
    pub(super) events: Arc<[Event]>,
    changes: Mutex<BTreeMap<KindKey, Arc<OnceLock<Changes>>>>,
    /// Its share of `log_bytes`, or `None` once it has left the log.
    bytes: Mutex<Option<usize>>,
    log_bytes: Arc<AtomicUsize>,
}

pub struct Change {
    pub namespace: String,
    pub name: String,
    pub old: Option<Arc<State>>,
    pub new: Option<Arc<State>>,
}

/// An object as watches send it.
pub struct State {
    /// Text takes a tenth of the memory of a `Value`.
    pub(crate) json: Box<str>,
    pub(crate) selectable: Selectable,
}

impl State {
    pub(crate) fn of(resource: &Resource, object: &Value) -> Arc<Self> {
        Arc::new(Self { json: object.to_string().into(), selectable: Selectable::of(resource, object) })
    }
}

fn replaced_bytes(event: &Event) -> usize {
    let Object::Resource(Some(old), _) = &event.object else { return OBJECT_BYTES };
    let document = old.of_kind::<Document>().map(|stored| stored.spec.json.0.len());
    let data = old.of_kind::<DataSet>().map(|stored| stored.spec.entries.values().map(|value| value.0.len()).sum());
    OBJECT_BYTES + document.or(data).unwrap_or(0)
}

impl Step {
    pub(super) fn new(before: View, after: View, events: Arc<[Event]>, log_bytes: Arc<AtomicUsize>) -> Self {
        let step = Self { before, after, events, changes: Mutex::default(), bytes: Mutex::new(Some(0)), log_bytes };
        step.count(VIEW_BYTES + step.events.iter().map(replaced_bytes).sum::<usize>());
        step
    }

    fn count(&self, more: usize) {
        if let Some(bytes) = &mut *locked(&self.bytes) {
            *bytes += more;
            self.log_bytes.fetch_add(more, Ordering::Relaxed);
        }
    }

    pub(super) fn retire(&self) {
        self.log_bytes.fetch_sub(locked(&self.bytes).take().unwrap_or(0), Ordering::Relaxed);
    }

    pub fn index(&self) -> u64 {
        self.after.index()
    }

    /// The two Views with caches of their own, which the log does not keep.
    fn views(&self) -> [View; 2] {
        [&self.before, &self.after].map(View::without_cache)
    }

    /// Estimates the number of objects that [`Self::changes`] has yet to compare.
    pub(super) fn cost(&self, resource: &Resource) -> usize {
        let is_known = locked(&self.changes).contains_key(&key_of(resource));
        if is_known { 0 } else { Reach::of(resource, &self.views(), &self.events).cost() }
    }

    /// Deletions come first, so that an object that was made again under its name is deleted and then added.
    pub fn changes(&self, resource: &'static Resource) -> Changes {
        let slot = locked(&self.changes).entry(key_of(resource)).or_default().clone();
        let compute = || {
            let views = self.views();
            let changes = compare(resource, &views, &Reach::of(resource, &views, &self.events));
            let states = changes.iter().flat_map(|change| [&change.old, &change.new]).flatten();
            self.count(states.map(|state| OBJECT_BYTES + state.json.len()).sum());
            changes.into()
        };
        slot.get_or_init(compute).clone()
    }
}

pub(super) fn compare(resource: &'static Resource, views: &[View; 2], reach: &Reach) -> Vec<Change> {
    let version = crate::meta::version(views[1].index());
    // Each object with the index of its last write, before and after.
    let mut pairs: BTreeMap<[String; 3], [Option<(u64, Value)>; 2]> = BTreeMap::new();
    for (side, view) in views.iter().enumerate() {
        for mut object in reach.objects(view, resource) {
            let key = [object.namespace(), object.name(), object["metadata"]["uid"].text()].map(str::to_owned);
            let written = read::written_index(view, resource, &object);
            object["metadata"]["resourceVersion"] = version.as_str().into();
            pairs.entry(key).or_default()[side] = Some((written, object));
        }
    }
    let changed = pairs.into_iter().filter(|(_, [old, new])| old != new).map(|([namespace, name, _], pair)| {
        let [old, new] = pair.map(|side| side.map(|(_, object)| State::of(resource, &object)));
        Change { namespace, name, old, new }
    });
    let mut changes = Vec::from_iter(changed);
    changes.sort_by_key(|change| change.new.is_some());
    changes
}
