//! Tests of volume *homes*. A home is the node that has the data of a service's volume, and it changes only when the
//! data is moved. Docker has no such feature.

mod homes;
mod moves;
mod search;
mod standbys;
mod swarm;
mod two_copies;
mod undo;
mod writers;
