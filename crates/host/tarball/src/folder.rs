//! A folder of data as a tar, and back: all of it, or an error that names a file. Everything here blocks.
//!
//! Contents, numeric owners, modes, modification times, links, hard links, FIFOs, devices and the attributes of
//! [`is_image_xattr`](crate::is_image_xattr) are kept. Holes travel as zeros, and become holes again. Both directions
//! go from folder to folder by descriptor and follow no link, so no name leads out of the root.

mod entry;
mod error;
mod pack;
#[cfg(test)]
mod tests;
mod unpack;
mod walk;

pub use self::error::Error;
pub use self::pack::Survey;
pub use self::unpack::{check_whole, keeps_owners, unpack};
pub use self::walk::Tree;
