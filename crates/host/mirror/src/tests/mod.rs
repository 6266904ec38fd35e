//! Tests that run the source and the target of a copy over a socket pair, on temporary file systems. They need root,
//! loop devices and `mkfs.ext4`.

mod changes;
mod copies;
mod failures;
mod generated;
mod interruptions;
mod peers;
mod recovery;
mod rig;
mod snapshot;
mod updates;

pub(crate) use interruptions::after_system_call;
