//! Docker's objects as `skep setup` and `skep takeover` read them, from dockerd or from skep.
//!
//! Each type has only the fields that are read. The larger types of the crate `api` also parse times, addresses and
//! other fields, and an odd value in one of those must not stop a takeover. A field that is missing or null has its
//! zero value, as in Go. A field of another JSON type is an error. An object that is passed on or stored is a
//! [`Whole`], which keeps its JSON.

mod host;
mod parse;
mod service;
mod swarm;
#[cfg(test)]
mod tests;
mod words;

pub use self::host::*;
pub use self::parse::{ParseError, Whole, parse, parse_list};
pub use self::service::*;
pub use self::swarm::*;
pub use self::words::*;
