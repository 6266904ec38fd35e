//! A stack's quota: limits on the stack's CPU, memory and replicas. An admin sets the quota, and it binds operators,
//! the users whose rights are limited to certain stacks.

use serde::{Deserialize, Serialize};

/// The resource has the stack's name. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Quota {
    pub nano_cpus: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub replicas: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaStatus {
    /// Each write that the quota admits raises it. So of two concurrent writes, one is checked again.
    pub admissions: u64,
}
