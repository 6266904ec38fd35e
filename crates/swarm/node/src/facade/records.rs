//! Writes resources: see [`skep_model::resource`].

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use skep_cluster::Result;
use skep_model::resource::{Kind, Resource};
use skep_store::{Batch, Request, View};

use super::Node;
use crate::clock::now;

impl Node {
    /// Creates, replaces or, with `None`, removes a resource. Fails if it has changed since `seen`. The caller writes
    /// the audit log.
    pub fn write_record<K: Kind>(&self, seen: &View, name: &str, spec: Option<&K>) -> BoxFuture<'_, Result<()>> {
        let change = match spec {
            Some(spec) => Some(seen.put(Resource::new(name, spec.clone()))),
            None => seen.delete::<K>(name),
        };
        let batch =
            Batch::new(now(), Vec::from_iter(change)).named(Request { id: rand::random(), since: seen.index() });
        async move { self.inner.manager()?.settle(batch).await.map(drop) }.boxed()
    }
}
