//! The administration of a swarm: roles with their accounts and tokens, quotas, and `skep settings`.

pub mod access;
pub mod quota;
pub mod settings;
