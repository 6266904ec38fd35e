//! The trait through which the image store asks the daemon to free disk space. The store cannot do that alone, because
//! it knows neither the build cache nor the services.

use skep_boxed::boxed;

#[boxed]
pub trait Cleaner: Send + Sync + std::fmt::Debug {
    /// Removes what may go, if `incoming` more bytes would put the disk under pressure.
    async fn make_room(&self, incoming: u64);
}
