//! The two actions that a DNS provider performs for an ACME challenge: adding its TXT record, and removing it.

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Action {
    Present,
    Cleanup,
}
