//! Writes records: see [`skep_model::record`].

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use skep_cluster::{NodeError, Result};
use skep_model::SecretId;
use skep_model::record::Record;
use skep_store::{Batch, Change, View};

use super::Node;
use crate::clock::now;

impl Node {
    /// Creates, replaces or, with `None`, removes a record. Fails if it has changed since `seen`. The caller writes the
    /// audit log.
    pub fn write_record<T: Record>(&self, seen: &View, key: &str, record: Option<&T>) -> BoxFuture<'_, Result<()>> {
        let old = seen.record_id::<T>(key).map(|id| Change::RemoveSecret { secret_id: id.clone() });
        let new =
            record.map(|it| Change::CreateSecret(Box::new(it.to_secret(key, SecretId::from_bits(rand::random())))));
        self.write_unaudited(seen.index(), old.into_iter().chain(new).collect())
    }

    fn write_unaudited(&self, since: u64, changes: Vec<Change>) -> BoxFuture<'_, Result<()>> {
        let batch = Batch::new(now(), changes).named(skep_store::Request { id: rand::random(), since });
        let write = async move {
            match self.inner.manager()?.settle(batch).await {
                Err(NodeError::Store(_) | NodeError::NotFound { .. }) => Err(NodeError::OutOfSequence),
                other => other.map(drop),
            }
        };
        write.boxed()
    }
}
