//! Copies a folder exactly from one host to another over any byte stream, much like rsync. It works in *rounds*, and
//! each round sends only what has changed since the previous round.
//!
//! The source calls [`serve`]. The target makes a [`Receiver`] and asks for [`RoundKind::Live`] rounds while the
//! folder is in use, then for a [`RoundKind::Last`] round when its writers have stopped. Both sides block and need
//! root: run each on a thread, and end it by closing its stream.
//!
//! Rounds change the copy in place. A copy that must stay whole gets them in *updates*: [`Receiver::begin_update`],
//! rounds, [`Receiver::commit`]. Whatever interrupts an update, [`recover`] restores the last committed state.
//!
//! A copy keeps contents, holes, numeric owners, modes, modification times, hard links, extended attributes (with ACLs
//! and capabilities), symbolic links, FIFOs, sockets and devices, and the root folder's own metadata. It leaves out
//! the flags of `chattr`. A mount below the root fails the round, on either side, and is never entered.
//!
//! Knows nothing of volumes, containers or swarms, and neither authenticates nor encrypts. Read first: `protocol`, then
//! `source` and `target`. docs/contributing/adr/0028 has the reasons.

mod content;
mod error;
mod metadata;
mod protocol;
mod round;
mod settled;
mod source;
mod target;
mod tree;
mod wire;

#[cfg(test)]
mod tests;

pub use error::{Error, Result};
pub use round::{Progress, RoundKind, RoundSummary};
pub use settled::{ChangeTimes, SETTLING_TIME};
pub use source::{Hooks, serve};
pub use target::{Receiver, recover};
