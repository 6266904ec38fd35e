//! Packs a folder into a tar, and unpacks a tar into a folder. Either every file is transferred, or the error names the
//! file that failed. All calls block.
//!
//! Contents, numeric owners, modes, modification times, links, hard links, FIFOs, devices and the attributes of
//! [`is_image_xattr`](crate::is_image_xattr) are kept. Holes travel as zeros, and become holes again. Packing and
//! unpacking open each folder through its parent's descriptor and follow no link, so no name leads out of the root.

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
