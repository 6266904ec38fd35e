//! Takes Compose files through the whole pure core: the loader, the door, the plan, the leader and what users read.

mod census;
mod cost;
mod data;
mod faults;
mod lives;
mod releases;
mod swarm;
mod watched;
mod website;
