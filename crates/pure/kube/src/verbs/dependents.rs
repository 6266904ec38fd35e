//! Cascading deletion: finds the objects that name a deleted object as their owner, and deletes or orphans them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skep_model::kubernetes::workload::WatchedOwners;
use skep_model::kubernetes::{Document, ObjectName};
use skep_model::resource::Stored;
use skep_store::{Format, View};

use crate::json::Json;
use crate::meta;
use crate::write::{FollowUp, Write};

/// A batch has a limit of changes and of bytes. The owner stays while the leader's sweep does the rest.
const OBJECTS_PER_WRITE: usize = 40;
const BYTES_PER_WRITE: usize = 256 << 10;

fn owned(view: &View) -> impl Iterator<Item = Stored<'_, Document>> {
    view.owned_documents()
}

/// An owner in a namespace has dependents only there.
fn of<'a>(view: &'a View, owner: &Value) -> Vec<(ObjectName, &'a Document)> {
    let uid = owner["metadata"]["uid"].text();
    let naming =
        owned(view).filter(|stored| stored.spec.uid != uid && stored.spec.owner_uids.iter().any(|own| own == uid));
    let named = naming.filter_map(|stored| Some((ObjectName::parse(stored.name)?, stored.spec)));
    named.filter(|(name, _)| owner.namespace().is_empty() || owner.namespace() == name.namespace).collect()
}

/// Deletes or orphans the dependents. Returns false if some are left for another write.
pub(super) fn detach(write: &mut Write<'_>, owner: &Value, cascade: Cascade) -> bool {
    let uid = owner["metadata"]["uid"].text();
    let mut bytes = 0;
    for (name, document) in of(write.view, owner) {
        let is_going = cascade != Cascade::Orphan && document.is_terminating && document.owner_uids.len() == 1;
        // A pod runs on for its grace period, and keeps what it owns for that long.
        let goes_later = cascade == Cascade::Background && is_watched(write.view, &name, uid);
        if is_going || goes_later {
            continue;
        }
        let is_full = write.objects.len() + write.follow_ups.len() >= OBJECTS_PER_WRITE || bytes >= BYTES_PER_WRITE;
        // An older leader would not do the rest.
        if is_full && write.view.format() >= Format::THIRD {
            return false;
        }
        bytes += document.json.0.len();
        lose_owner(write, name, uid, cascade);
    }
    true
}

/// A dependent goes with its last owner, and only forgets any other.
pub(super) fn lose_owner(write: &mut Write<'_>, name: ObjectName, uid: &str, cascade: Cascade) {
    let Some(mut dependent) = write.document(&name.resource, &name.namespace, &name.name) else { return };
    let owners = meta::owners(&dependent);
    let is_last = !owners.is_empty() && owners.iter().all(|owner| owner["uid"] == uid);
    if !is_last || cascade == Cascade::Orphan {
        meta::remove_owner(&mut dependent, uid);
        write.objects.insert(name, Some(dependent));
    } else if !meta::is_terminating(&dependent) {
        write.follow_up(if cascade == Cascade::Foreground {
            FollowUp::DeleteInForeground(name)
        } else {
            FollowUp::Delete(name)
        });
    }
}

/// Whether a deletion in the foreground has a dependent to wait for. In a circle of owners, none waits for the next.
pub(super) fn block(write: &Write<'_>, owner: &Value) -> bool {
    let uid = owner["metadata"]["uid"].text();
    let ancestors = ancestors(write.view, uid);
    let blocks = |reference: &Value| reference["uid"] == uid && reference["blockOwnerDeletion"].is_true();
    of(write.view, owner)
        .iter()
        .filter(|(_, document)| !ancestors.contains(document.uid.as_str()))
        .filter_map(|(name, _)| write.document(&name.resource, &name.namespace, &name.name))
        .any(|dependent| meta::owners(&dependent).iter().any(blocks))
}

/// The uids of an object's owners, of their owners, and so on.
fn ancestors<'a>(view: &'a View, uid: &str) -> BTreeSet<&'a str> {
    let owners_of = BTreeMap::from_iter(owned(view).map(|stored| (stored.spec.uid.as_str(), &stored.spec.owner_uids)));
    let mut found = BTreeSet::new();
    let mut unvisited = Vec::from_iter(owners_of.get(uid).copied());
    while let Some(owners) = unvisited.pop() {
        for owner in owners {
            if found.insert(owner.as_str()) {
                unvisited.extend(owners_of.get(owner.as_str()).copied());
            }
        }
    }
    found
}

pub(super) fn is_watched(view: &View, dependent: &ObjectName, uid: &str) -> bool {
    view.get::<WatchedOwners>(&dependent.to_string()).is_some_and(|watched| watched.spec.by_uid.contains_key(uid))
}

/// The effect of a deletion on the object's dependents.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cascade {
    /// They go after it.
    Background,
    /// They go before it.
    Foreground,
    /// They stay.
    Orphan,
}
