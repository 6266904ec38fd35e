//! The events of a watch: the difference between the objects of two Views.
//!
//! A client resumes from the version of the last event that it got, perhaps on another manager. So each version says
//! what the client is sure to have. Between the Views at the indexes P and N, deletions come first:
//!
//! | event | version | a watch from this version |
//! |---|---|---|
//! | a deletion that another follows | 2P+1 | sends all changes since P again |
//! | the last of all | 2N+1 | sends the changes since N |
//! | any other | 2N | repeats the objects of N, then sends the changes since N |

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::Timestamp;
use skep_store::View;

use super::filter::Selectable;
use super::listing::complete_version;
use super::shape::Shape;
use super::target::Target;
use crate::json::Json;
use crate::{meta, read};

/// The objects of one kind and scope in one View. Watches with different selectors share it.
#[derive(Default)]
pub struct Snapshot {
    index: u64,
    objects: BTreeMap<Key, Arc<Entry>>,
}

/// An object that was made again under its name is another one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    namespace: String,
    name: String,
    uid: String,
}

struct Entry {
    /// Text takes a tenth of the memory of a `Value`.
    json: Box<str>,
    selectable: Selectable,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Happened {
    Added,
    Modified,
    Deleted,
}

pub struct Event {
    happened: Happened,
    entry: Arc<Entry>,
    version: String,
}

impl Snapshot {
    /// Shares the memory of unchanged objects with `earlier`.
    pub fn of(view: &View, target: &Target, earlier: Option<&Self>) -> Self {
        let objects = read::list(view, target.resource, target.scope()).into_iter().map(|object| {
            let uid = object["metadata"]["uid"].text().to_owned();
            let key = Key { namespace: object.namespace().to_owned(), name: object.name().to_owned(), uid };
            let json = object.to_string().into_boxed_str();
            let entry = match earlier.and_then(|earlier| earlier.objects.get(&key)) {
                Some(same) if same.json == json => same.clone(),
                _ => Arc::new(Entry { json, selectable: Selectable::of(target.resource, &object) }),
            };
            (key, entry)
        });
        Self { index: view.index(), objects: objects.collect() }
    }

    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns an event for each selected object.
    pub fn all_as(&self, happened: Happened, target: &Target) -> Vec<Event> {
        self.since(&Self::default(), target).into_iter().map(|event| Event { happened, ..event }).collect()
    }

    /// An object that enters the selection is added, and one that leaves it is deleted.
    pub fn since(&self, earlier: &Self, target: &Target) -> Vec<Event> {
        let is_selected = |entry: &&Arc<Entry>| target.filter.matches(&entry.selectable);
        let mut events = Vec::new();
        for (key, entry) in earlier.objects.iter().filter(|(_, entry)| is_selected(entry)) {
            if self.objects.get(key).filter(is_selected).is_none() {
                let version = complete_version(earlier.index);
                events.push(Event { happened: Happened::Deleted, entry: entry.clone(), version });
            }
        }
        if let Some(last_deletion) = events.last_mut() {
            last_deletion.version = meta::version(self.index);
        }
        for (key, entry) in self.objects.iter().filter(|(_, entry)| is_selected(entry)) {
            let happened = match earlier.objects.get(key).filter(is_selected) {
                Some(old) if Arc::ptr_eq(old, entry) || old.json == entry.json => continue,
                Some(_) => Happened::Modified,
                None => Happened::Added,
            };
            events.push(Event { happened, entry: entry.clone(), version: meta::version(self.index) });
        }
        if let Some(last) = events.last_mut() {
            last.version = complete_version(self.index);
        }
        events
    }

    /// The line that tells a client how far it has come.
    pub fn bookmark(&self, target: &Target, shape: Shape, ends_initial_events: bool) -> String {
        let resource = target.resource;
        let mut metadata = json!({"resourceVersion": complete_version(self.index)});
        if ends_initial_events {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let object = json!({"kind": resource.kind, "apiVersion": resource.api_version(), "metadata": metadata});
        line("BOOKMARK", &shape.one(resource, object, Timestamp::ZERO))
    }
}

impl Event {
    pub fn line(&self, target: &Target, shape: Shape, now: Timestamp) -> String {
        let Ok(mut object) = serde_json::from_str::<Value>(&self.entry.json) else {
            return error_line(&Status::internal("an object is nested too deeply to be watched"));
        };
        object["metadata"]["resourceVersion"] = self.version.as_str().into();
        let kind = match self.happened {
            Happened::Added => "ADDED",
            Happened::Modified => "MODIFIED",
            Happened::Deleted => "DELETED",
        };
        line(kind, &shape.one(target.resource, object, now))
    }
}

pub fn error_line(status: &Status) -> String {
    line("ERROR", &status.to_json())
}

fn line(kind: &str, object: &Value) -> String {
    format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n")
}
