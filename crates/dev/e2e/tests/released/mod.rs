//! Upgrade tests: this build replaces a released build in a running swarm, host by host. The tests need the released
//! binaries, and fail without them.

mod backups;
mod containers;
mod hosts;
mod resources;
mod stacks;
mod timeline;
