//! Makes API tokens and other random secrets.

pub(crate) use skep_access::token::{digest, find};

/// 256 random bits in hex.
pub(crate) fn random() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

pub(crate) fn generate(name: &str) -> String {
    format!("skep_{name}_{}", random())
}
