//! The networking kinds of Kubernetes: Services, their endpoints, and `NetworkPolicies`. Later,
//! `skep_control::pod_network` resolves the label selectors in these objects to the addresses of pods.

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
