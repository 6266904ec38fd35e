//! The interface to the part of the daemon that frees disk space. The store cannot do that alone: it knows neither the
//! build cache nor the services.

use skep_boxed::boxed;

#[boxed]
pub trait Cleaner: Send + Sync + std::fmt::Debug {
    /// Removes what may go, if `incoming` more bytes would put the disk under pressure.
    async fn make_room(&self, incoming: u64);
}
