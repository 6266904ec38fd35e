//! Asks the kernel whether a time service synchronizes its clock. No crate at hand has a safe wrapper for this system
//! call.

use nix::libc;

/// Whether a time service synchronizes the kernel's clock.
pub(super) fn clock_is_synchronized() -> bool {
    // SAFETY: a zeroed timex is valid, and requests no change.
    let state = unsafe {
        let mut timex: libc::timex = std::mem::zeroed();
        libc::adjtimex(&mut timex)
    };
    state >= 0 && state != libc::TIME_ERROR
}
