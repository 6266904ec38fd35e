//! Splits the changes of one request into several batches, so that each batch fits into one entry of the Raft log.

use skep_model::MAX_BATCH_BYTES;
use skep_store::{Batch, Format, ObjectKey, View};

use crate::admitted::{Admitted, Reply};
use crate::kinds::cluster::networks;
use crate::request::Request;

/// Leaves room for the name of the request.
const BUDGET: usize = MAX_BATCH_BYTES - 1024;

/// Changes that stay in one batch.
pub(super) struct Step {
    pub(super) admitted: Admitted,
    /// It uses the random keys among the facts, which only one step of a batch may do.
    pub(super) takes_keys: bool,
}

impl From<Admitted> for Step {
    fn from(admitted: Admitted) -> Self {
        Self { admitted, takes_keys: false }
    }
}

pub(super) fn encoded_bytes(batch: &Batch) -> usize {
    batch.encode().map_or(MAX_BATCH_BYTES, |bytes| bytes.len())
}

/// Has the batch refused if one of these objects changes or goes first. Objects that the View lacks are skipped.
pub(super) fn guard(view: &View, batch: &mut Batch, objects: impl IntoIterator<Item = ObjectKey>) {
    let versions = objects.into_iter().filter_map(|key| view.version(&key).ok().map(|version| (key, version)));
    batch.guard.versions.extend(versions);
}

/// Admits as many of the first steps as fit. If some are left, the caller asks again, and finds the first ones done.
/// Only the bytes limit a batch, because the whole intent is checked again for each.
pub(super) fn first_batch(request: &Request<'_>, steps: Vec<Step>) -> Admitted {
    let mut batch = Batch::new(request.facts.now, Vec::new()).needing_on_workers(Format::RESOURCES);
    let mut audit = Vec::new();
    let mut reply = Reply::default();
    let mut bytes = 0;
    let mut has_taken_keys = false;
    for Step { admitted, takes_keys } in steps {
        bytes += encoded_bytes(&admitted.batch);
        if !batch.changes.is_empty() && (bytes > BUDGET || (takes_keys && has_taken_keys)) {
            reply.is_partial = true;
            break;
        }
        has_taken_keys |= takes_keys;
        batch.changes.extend(admitted.batch.changes);
        batch.guard.versions.extend(admitted.batch.guard.versions);
        audit.extend(admitted.audit);
        reply.revisions.extend(admitted.reply.revisions);
        reply.services.extend(admitted.reply.services);
    }
    Admitted { batch: networks::with_format(batch), audit, reply }
}
