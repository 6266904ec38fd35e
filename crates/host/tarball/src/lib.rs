//! Reads and writes tar archives, and keeps the names and contents of their members exact, byte for byte. This crate
//! knows nothing of images or volumes.
//!
//! The `tar` crate is used only to parse the fields of a header. Its own reader and writer would change files: it
//! normalises names and link targets, ends an extended record at a newline in its value, and takes the map of a sparse
//! file for content.
//!
//! Read first: [`Member`], [`Reader`] and [`Writer`]. [`folder`] turns a whole folder of data into a tar, and back.

#![forbid(unsafe_code)]

pub mod folder;
mod holes;
mod member;
mod pax;
mod read;
mod sparse;
#[cfg(test)]
mod tests;
mod write;
mod xattr;

pub use holes::{SparseWriter, copy_content};
pub use member::Member;
pub use read::{ExtractError, Reader};
pub use write::Writer;
pub use xattr::{DEFAULT_ACL, Xattrs, is_acl, is_image_xattr, is_of_overlayfs, xattrs};
