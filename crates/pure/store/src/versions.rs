//! Versions of secrets and configs, and which version a name without a version number refers to.
//!
//! Such a name refers to the *version in use*, which is computed and not stored. The version in use is the newest
//! version that a service has or is about to get. So the version in use follows every kind of rollback by itself.
//!
//! A version that a user has just set counts as in use before any service has it. The reason is that
//! `docker stack deploy` first sends the new content, and then asks for the id behind the name.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::containers::secret::{Blob, Config, Secret, VersionOrigin};
use skep_model::deploys::stack::Stack;
use skep_model::services::service::Service;
use skep_model::services::task::TaskSpec;

use crate::blobs::BlobId;
use crate::view::{View, folded};

/// The names that have versions, folded. The version in use comes first, then the others from the newest.
struct Index<Id>(BTreeMap<String, Vec<Id>>);

struct Family<'a, Id> {
    /// The newest comes first.
    versions: Vec<&'a Blob<Id>>,
    /// Highest number that a service has or is about to get.
    used: Option<u64>,
    users: Vec<&'a Service>,
}

impl View {
    /// Returns all versions of the secret with this plain name, the one in use first.
    pub fn secret_versions(&self, name: &str) -> Vec<&Arc<Secret>> {
        self.versions(name)
    }

    /// Returns all versions of the config with this plain name, the one in use first.
    pub fn config_versions(&self, name: &str) -> Vec<&Arc<Config>> {
        self.versions(name)
    }

    fn versions<Id: BlobId>(&self, name: &str) -> Vec<&Arc<Blob<Id>>> {
        let (table, name) = (Id::table(self), folded(name));
        match self.derived(index::<Id>).0.get(&name) {
            Some(ids) => ids.iter().filter_map(|id| table.get(id)).collect(),
            None => {
                let only = table.names.get(&name).and_then(|id| table.get(id));
                Vec::from_iter(only.filter(|blob| blob.version.is_none() && Id::hides(blob).is_none()))
            }
        }
    }

    /// Returns the id behind a plain or a numbered name.
    pub(crate) fn blob_named<Id: BlobId>(&self, name: &str) -> Option<Id> {
        let names = &Id::table(self).names;
        let in_use = self.versions::<Id>(name).first().map(|blob| &blob.id);
        // The first version is stored under the plain name.
        let first = || name.strip_suffix(".v1").and_then(|plain_name| names.get(&folded(plain_name)));
        in_use.or_else(|| names.get(&folded(name))).or_else(first).cloned()
    }
}

fn index<Id: BlobId>(view: &View) -> Index<Id> {
    let table = Id::table(view);
    let mut families: BTreeMap<String, Family<'_, Id>> = BTreeMap::new();
    for blob in table.by_id.values().filter(|blob| blob.version.is_some()) {
        let family = families.entry(folded(blob.plain_name())).or_insert_with_key(|name| {
            let first = table.names.get(name).and_then(|id| table.get(id)).filter(|first| first.version.is_none());
            Family { versions: Vec::from_iter(first.map(Arc::as_ref)), used: None, users: Vec::new() }
        });
        family.versions.push(blob);
    }
    if families.is_empty() {
        return Index(BTreeMap::new());
    }
    let live = view.services().map(|service| (&service.spec, Some(service.as_ref())));
    // A stack that is taken down goes on with the versions of its last good revision.
    let coming = view.all::<Stack>().filter_map(|stack| {
        if stack.spec.is_down { view.last_good(stack.name) } else { view.coming_revision(stack.name) }
    });
    let planned = coming.flat_map(|revision| revision.content.services.values()).map(|entry| (&entry.spec, None));
    // A job keeps the version of its last run, and a numbered name asks for one version.
    for (spec, service) in live.chain(planned).filter(|(spec, _)| !spec.mode.is_job()) {
        for (id, name) in Id::used_by(&spec.task) {
            if let (Some(family), Some(blob)) = (families.get_mut(&folded(name)), table.get(id)) {
                family.used = family.used.max(Some(blob.number()));
                family.users.extend(service);
            }
        }
    }
    Index(families.into_iter().map(|(name, family)| (name, family.in_order(view))).collect())
}

impl<Id: BlobId> Family<'_, Id> {
    fn in_order(mut self, view: &View) -> Vec<Id> {
        self.versions.sort_by_key(|blob| std::cmp::Reverse(blob.number()));
        let is_in_use = |blob: &&Blob<Id>| Some(blob.number()) == self.used || self.is_fresh(view, blob);
        let in_use = self.versions.iter().position(is_in_use).unwrap_or(0);
        self.versions[..=in_use].rotate_right(1);
        self.versions.iter().map(|blob| blob.id.clone()).collect()
    }

    /// Whether a user has set the version, and no service has tried it or passed it over since.
    fn is_fresh(&self, view: &View, blob: &Blob<Id>) -> bool {
        let Some(VersionOrigin::Direct { after_index }) = blob.version.as_ref().map(|version| version.origin) else {
            return false;
        };
        let has_it = |template: &TaskSpec| Id::used_by(template).any(|(id, _)| *id == blob.id);
        let has_decided = |service: &&Service| {
            service.spec_version > after_index
                || service.previous_spec.as_ref().is_some_and(|previous| has_it(&previous.task))
                || view.tasks_of_service(&service.id).any(|task| has_it(&task.spec))
        };
        self.used.is_some() && !self.users.iter().any(has_decided)
    }
}
