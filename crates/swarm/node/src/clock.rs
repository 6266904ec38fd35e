//! The wall clock.

pub(crate) use skep_os::clock::{SteadyClock, now};
