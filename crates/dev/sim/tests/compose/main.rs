//! Tests that take Compose files through all of skep's decision code, without I/O: parsing, access control, planning
//! the deploy, the leader's decisions, and the messages for the user.

mod census;
mod cost;
mod dashboard;
mod data;
mod database_versions;
mod faults;
mod keys;
mod lives;
mod owner;
mod ports;
mod pushes;
mod recoveries;
mod releases;
mod sealed_copies;
mod stacks;
mod swarm;
mod watched;
mod website;
