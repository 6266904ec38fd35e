//! The Raft log on disk: the entries, the vote, and the committed and purged positions. They are in one redb file, in
//! which every record is encrypted.
//!
//! This module decides what is durable and when. One thread ([`writer`]) does all writes, and combines all pending
//! writes into one commit. Reads use a small cache of the newest entries, and otherwise the file ([`disk`]).

mod cache;
mod disk;
mod shared;
mod store;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use disk::{Disk, Recovered};
pub(crate) use store::LogStore;
