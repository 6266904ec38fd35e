//! The rules for volumes: moves, copies, earlier states, and the check that keeps a write from costing data.

pub(crate) mod data_rules;
pub(crate) mod earlier_states;
pub(crate) mod pairs;
pub(super) mod two_copies;
pub(super) mod volume_facts;
pub(crate) mod volumes;
