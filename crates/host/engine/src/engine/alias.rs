//! Finds a task's container by the `container_name` of its service.

use std::sync::Arc;

use skep_model::STACK_LABEL;

use crate::error::{EngineError, Result};
use crate::handle::Container;

/// Returns the newest container with this alias that runs, or else the newest that has run. Two stacks may choose the
/// same alias; then neither is preferred.
pub(super) fn find<'a>(
    containers: impl Iterator<Item = &'a Arc<Container>>,
    alias: &str,
) -> Result<Option<&'a Arc<Container>>> {
    // The managers resolve the name of a slot, such as `bank_db.1`. No alias may take it.
    if alias.split('.').nth(1).is_some_and(|slot| slot.parse::<u64>().is_ok()) && alias.contains('_') {
        return Ok(None);
    }
    let records = containers.map(|container| (container, container.record()));
    let named: Vec<_> =
        records.filter(|(_, record)| record.task.as_ref().is_some_and(|task| task.alias == alias)).collect();
    let best = named.iter().max_by_key(|(_, record)| (record.state.status.is_alive(), record.state.started_at));
    let Some((container, best)) = best else { return Ok(None) };
    let stack = best.config.labels.get(STACK_LABEL);
    match named.iter().find(|(_, other)| other.state.status.is_alive() && other.config.labels.get(STACK_LABEL) != stack)
    {
        Some((_, other)) => Err(EngineError::Conflict(format!(
            "the container_name {alias} is used by both {} and {}: use one of these names",
            best.name, other.name
        ))),
        None => Ok(Some(*container)),
    }
}
