//! Free space on a host's disk: the thresholds at which the host acts, and how a node reports that its disk is nearly
//! full.

use std::fmt;

use crate::nodes::node::Node;
use crate::size::format_bytes;

/// Engine label and its value, by which a node reports a nearly full disk. Older releases store and show it.
pub const NEARLY_FULL_LABEL: (&str, &str) = ("skep.disk", "nearly-full");

/// A larger disk has the marks of one with this size: a few percent of a terabyte are no shortage.
const LARGEST_SCALE_BYTES: u64 = 40 << 30;

/// An amount of free space, in percent of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// A clean-up ends here.
    Relief = 20,
    /// A clean-up begins below this.
    Pressure = 15,
    /// A nearly full node takes tasks again from here.
    Recovered = 8,
    /// A node takes no new tasks below this.
    NearlyFull = 5,
    /// Pulls and fetches leave this much to containers and to the swarm's state.
    Reserve = 2,
}

/// Bytes of a file system, as `df` counts them: without the blocks that only root may use. One that reports no size
/// is below no mark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    pub size: u64,
    pub free: u64,
    /// True if `free` stands for the share of free inodes, because that is lower.
    pub lacks_inodes: bool,
}

impl Space {
    pub fn new(size: u64, free: u64) -> Self {
        Self { size, free, lacks_inodes: false }
    }

    /// Makes a lack of inodes count like a lack of bytes. Some file systems have no limit, and report a total of 0.
    #[must_use]
    pub fn with_inodes(self, total: u64, free: u64) -> Self {
        let Some(share) = (u128::from(self.size) * u128::from(free.min(total))).checked_div(total.into()) else {
            return self;
        };
        let free = u64::try_from(share).unwrap_or(u64::MAX);
        let is_scarce = free < self.free && free < self.bytes_at(Mark::Relief);
        if is_scarce { Self { free, lacks_inodes: true, ..self } } else { self }
    }

    pub fn bytes_at(self, mark: Mark) -> u64 {
        self.size.min(LARGEST_SCALE_BYTES) * mark as u64 / 100
    }

    /// Returns how many bytes must be freed so that `incoming` more leave the disk at the mark.
    pub fn shortfall(self, mark: Mark, incoming: u64) -> u64 {
        if self.size == 0 { 0 } else { self.bytes_at(mark).saturating_add(incoming).saturating_sub(self.free) }
    }

    /// Returns whether `incoming` more bytes would take the disk below the mark.
    pub fn falls_below(self, mark: Mark, incoming: u64) -> bool {
        self.shortfall(mark, incoming) > 0
    }

    /// Returns whether even an empty disk would be too small for this many bytes.
    pub fn is_smaller_than(self, bytes: u64) -> bool {
        self.size != 0 && self.size < bytes
    }

    /// Returns how many bytes a clean-up should free before `incoming` more are written; 0 if none is due.
    pub fn to_free(self, incoming: u64) -> u64 {
        if self.falls_below(Mark::Pressure, incoming) { self.shortfall(Mark::Relief, incoming) } else { 0 }
    }

    /// Whether the disk is nearly full, with hysteresis, so that the node does not flap.
    pub fn is_nearly_full(self, was_nearly_full: bool) -> bool {
        self.falls_below(if was_nearly_full { Mark::Recovered } else { Mark::NearlyFull }, 0)
    }
}

impl fmt::Display for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.lacks_inodes {
            return write!(f, "{}% of its inodes free", self.free / self.size.div_ceil(100).max(1));
        }
        write!(f, "{} free of {}", format_bytes(self.free), format_bytes(self.size))
    }
}

/// Returns whether the node reported a nearly full disk.
pub fn is_nearly_full(node: &Node) -> bool {
    let (name, value) = NEARLY_FULL_LABEL;
    node.description.engine_labels.get(name).is_some_and(|reported| reported == value)
}

/// Returns whether an error's text names a full disk. Errors cross crates and hosts as text.
pub fn is_named_in(error: &str) -> bool {
    let error = error.to_lowercase();
    error.contains("no space left on device") || error.contains("disk quota exceeded")
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_clean_up_begins_at_85_percent_and_goes_down_to_80() {
        let to_free = |free, incoming| Space::new(1000, free).to_free(incoming);
        assert_eq!([to_free(150, 0), to_free(149, 0), to_free(0, 0)], [0, 51, 200]);
        assert_eq!([to_free(400, 250), to_free(400, 300)], [0, 100], "what is about to arrive counts");
    }

    #[test]
    fn a_large_disk_with_gigabytes_free_is_left_alone() {
        let large = |free| Space::new(2000 * GIB, free);
        assert_eq!([large(6 * GIB).to_free(0), large(5 * GIB).to_free(0)], [0, 3 * GIB]);
        assert!(!large(2 * GIB).is_nearly_full(false) && large(GIB).is_nearly_full(false));
    }

    #[test]
    fn a_node_is_nearly_full_from_95_percent_until_it_is_back_at_92() {
        let mut is_full = false;
        let states = [60, 49, 60, 79, 80, 60].map(|free| {
            is_full = Space::new(1000, free).is_nearly_full(is_full);
            is_full
        });
        assert_eq!(states, [false, true, true, true, false, false]);
    }

    #[test]
    fn inodes_count_once_they_are_scarce() {
        let with = |total, free| Space::new(1000, 900).with_inodes(total, free);
        assert_eq!([with(0, 0), with(100, 50)], [Space::new(1000, 900); 2]);
        assert!(with(100, 14).to_free(0) > 0 && with(100, 4).is_nearly_full(false));
        assert_eq!(with(100, 4).to_string(), "4% of its inodes free");
    }

    #[test]
    fn a_file_system_without_a_size_is_never_full() {
        let unknown = Space::default();
        assert!(unknown.to_free(GIB) == 0 && !unknown.is_nearly_full(true) && !unknown.is_smaller_than(GIB));
    }
}
