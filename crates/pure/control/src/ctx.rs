//! The context of one decision of the leader (the time and a source of ids), and the decision's result (changes and
//! timers).

use std::collections::BTreeSet;
use std::fmt;

use skep_model::Timestamp;
use skep_store::Change;

use crate::timers::Timers;

/// Source of new ids: random in the product, a counter in tests.
pub trait IdSource {
    fn next_id(&mut self) -> u128;
}

impl<F: FnMut() -> u128> IdSource for F {
    fn next_id(&mut self) -> u128 {
        self()
    }
}

/// A fixed sequence of well-spread ids, for tests and simulation (splitmix64, twice).
#[derive(Clone, Debug)]
pub struct SeededIds(pub u64);

impl SeededIds {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

impl IdSource for SeededIds {
    fn next_id(&mut self) -> u128 {
        (u128::from(self.next()) << 64) | u128::from(self.next())
    }
}

pub struct Ctx<'a> {
    /// Read after the view was taken, so that this leader wrote nothing later than `now`.
    pub now: Timestamp,
    /// Since when the leader's clock has shown `now` without a jump. How long ago a moment was is unknown if it was
    /// written before this, or if it lies after `now`.
    pub steady_since: Timestamp,
    pub ids: &'a mut dyn IdSource,
}

/// Changes to propose now, and when to decide again even if nothing happens.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decision {
    pub changes: Vec<Change>,
    pub timers: Timers,
    /// Empty unless the decision has met a bug.
    pub faults: BTreeSet<Fault>,
}

/// A bug that a decision has met.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The decision about `subject` has panicked, and was left out.
    Panic { subject: String },
    /// The store has refused a change that was planned as valid.
    Refused { subject: String, reason: String },
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Panic { subject } => write!(f, "it panicked on {subject}"),
            Self::Refused { subject, reason } => write!(f, "its change of {subject} was refused: {reason}"),
        }
    }
}
