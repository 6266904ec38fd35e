//! The two changes that a DNS provider makes to the record of a challenge.

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Action {
    Present,
    Cleanup,
}
