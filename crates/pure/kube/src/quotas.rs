//! Kubernetes `LimitRanges` and `ResourceQuotas`.
//!
//! Kubernetes checks them when a pod is created. skep checks them when a workload such as a Deployment is written,
//! because the workload's pods are created without any API request.

mod limit_ranges;
mod pod_specs;
mod resource_quotas;

pub(crate) use self::limit_ranges::{LimitRanges, apply_limits, limit_template};
pub(crate) use self::resource_quotas::{ResourceQuotas, check};
