//! The data of services: volumes, the nodes that hold them, their copies, and their backups and snapshots.

pub mod backup;
pub(crate) mod job_state;
pub mod seed;
pub(crate) mod snapshot;
pub mod volume;
pub mod volume_owner;
