//! `LimitRanges` and `ResourceQuotas`. Both are checked when a workload is written, because skep creates the workload's
//! pods without a further write through the API.

mod limit_ranges;
mod pod_specs;
mod resource_quotas;

pub(crate) use self::limit_ranges::{LimitRanges, apply_limits, limit_template};
pub(crate) use self::resource_quotas::{ResourceQuotas, check};
