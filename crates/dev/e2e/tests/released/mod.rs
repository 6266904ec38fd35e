//! This build replaces released ones in a swarm, host by host. The tests need the released programs, and fail without.

mod backups;
mod containers;
mod hosts;
mod resources;
mod stacks;
mod timeline;
