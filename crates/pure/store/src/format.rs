//! State formats: which release reads what, and when something new may be written.
//!
//! Hosts of one swarm may run different releases. An older one would skip a field that it does not know, and its copy
//! of the state would lack the field for good. So every addition names the [`Format`] that introduced it (`ADDITIONS`),
//! every batch and snapshot begins with the format that it needs (`needed`), and nothing newer is written before every
//! host reads it ([`may_write`]). How to add a field: `docs/howto/adding-a-field.md`.

mod scan;
#[cfg(test)]
mod schema;
#[cfg(test)]
mod tests;

use std::fmt;

use serde::{Deserialize, Serialize};

pub(crate) use scan::needed;

use crate::refused::Refused;

/// Number of a state format. A program reads its own format and all older ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Format(pub u8);

impl Format {
    /// Format of the first release. A host that reports no format reads this one.
    pub const FIRST: Self = Self(1);
    /// Newest format that this program reads and writes.
    pub const NEWEST: Self = Self(1);
}

/// Additions since the first format, each with the format that introduced it: `Type.field`, `Enum::Value` or
/// `Enum::Value.field`, as serde names them.
pub(crate) const ADDITIONS: &[(&str, Format)] = &[];

impl Default for Format {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Checks that data of the format `needed` may be written: either such data exists already (`written`), or every host
/// reads it. `hosts` has the names and formats of all hosts that must.
pub fn may_write(
    needed: Format,
    written: Format,
    hosts: impl IntoIterator<Item = (String, Format)>,
) -> Result<(), Refused> {
    if needed <= written {
        return Ok(());
    }
    let older = hosts.into_iter().filter(|(_, reads)| *reads < needed).map(|(name, _)| name);
    let older: Vec<String> = older.collect();
    if older.is_empty() {
        return Ok(());
    }
    Err(Refused::Precondition(format!(
        "this needs a newer release of skep on every host of the swarm: upgrade {} first (state format {needed})",
        older.join(", ")
    )))
}

/// Checks that a host that reads formats up to `reads` may join a swarm that uses the format `written`.
pub fn may_join(reads: Format, written: Format) -> Result<(), String> {
    if reads >= written {
        return Ok(());
    }
    Err(format!(
        "this host's release of skep is too old for the swarm: it reads state format {reads}, and the swarm uses {written}. Upgrade skep on this host"
    ))
}
