//! Both sides over a socket pair, on file systems of the test's own. Needs root, loop devices and `mkfs.ext4`.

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
