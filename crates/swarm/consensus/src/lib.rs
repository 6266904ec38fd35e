//! Raft consensus for the swarm's managers: they agree on one log of batches of changes, and each manager applies that
//! log to its copy of the store.
//!
//! This crate decides when a batch is committed and which manager leads, and how these decisions survive a crash. It
//! must not know what a batch means (`store` does), how bytes reach a peer (the caller provides a [`Transport`]), or
//! where the key that encrypts the log comes from.
//!
//! ```text
//!  propose(batch) ─> leader ─> log (raft.db, encrypted) ─> quorum ─> Store::apply on every manager ─> view(), events()
//!                                      peers <── Transport::call / handle_rpc ──> peers
//! ```
//!
//! The Raft implementation (openraft) is private to this crate and appears in no signature. Start with [`Consensus`] in
//! `handle.rs`; then read `log/` (the files on disk) and `machine.rs` (how entries are applied).
#![forbid(unsafe_code)]

mod beats;
pub mod config;
mod disk;
mod error;
mod feed;
mod format;
mod handle;
mod member;
mod membership;

mod leadership;
mod lock;
mod machine;
mod network;
mod patience;
mod runtime;
mod types;
mod wire;
mod work;

mod log;
mod recovery;
mod seal;
mod sim_disk;
mod snapshot;

// Public async functions return boxed futures: a plain future is compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub use beats::Beats;
pub use config::{Config, Timing};
pub use disk::{Disk, DiskFile, HostDisk, Open};
pub use error::{Error, ProposeError};
pub use feed::{EventStream, Notice};
pub use handle::{Applied, Consensus};
pub use member::{Leadership, Member, MemberRole, Peer};
pub use network::{MAX_MESSAGE_BYTES, Transport, TransportError};
pub use recovery::{force_new_cluster, restore};
pub use sim_disk::{Crash, Fault, SimDisk};
