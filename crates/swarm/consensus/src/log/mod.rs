//! The Raft log on disk: entries, vote, and the committed and purged positions, in one redb file with every record
//! sealed.
//!
//! This module decides what is durable and when. One thread ([`writer`]) does all writes and puts everything that waits
//! into one commit. Reads use a short cache of the newest entries, and otherwise the file ([`disk`]).

mod cache;
mod disk;
mod shared;
mod store;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use disk::{Disk, Recovered};
pub(crate) use store::LogStore;
