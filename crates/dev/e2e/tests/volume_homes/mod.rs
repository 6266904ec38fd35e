//! A service's volume has a home, and moves only with its data. Docker has none of this.

mod homes;
mod moves;
mod search;
mod standbys;
mod swarm;
mod two_copies;
mod undo;
mod writers;
