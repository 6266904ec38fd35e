//! The networking kinds of Kubernetes: Services, their endpoints, and `NetworkPolicies`.
//!
//! The label selectors in these objects are not resolved here. The leader resolves them to the addresses of pods, in
//! `skep_control::pod_network`.

mod allocation;
mod endpoints;
mod exposure;
mod listed;
mod policies;
mod ports;
mod service_status;
mod services;
#[cfg(test)]
mod tests;

pub(crate) use self::endpoints::{EndpointSlices, Endpoints};
pub(crate) use self::policies::Policies;
pub(crate) use self::ports::protocol;
pub(crate) use self::service_status::problems;
pub(crate) use self::services::Services;
