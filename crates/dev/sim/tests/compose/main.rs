//! Tests that take Compose files through all of skep's decision code, without I/O: the loader, access control, the
//! plan, the leader, and the texts that users read.

mod census;
mod cost;
mod data;
mod faults;
mod lives;
mod releases;
mod swarm;
mod watched;
mod website;
