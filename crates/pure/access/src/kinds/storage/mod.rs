//! The admission rules for volumes: moving them, replicating them, and returning them to an earlier state. The checks
//! that keep any write from losing data are here too.

pub(super) mod backup_uploads;
pub(crate) mod data_rules;
pub(super) mod database_files;
pub(crate) mod earlier_states;
pub(crate) mod pairs;
pub(super) mod two_copies;
pub(super) mod volume_facts;
pub(crate) mod volumes;
