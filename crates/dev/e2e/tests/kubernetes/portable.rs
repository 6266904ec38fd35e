//! Tests that also pass on a real Kubernetes of one node: `SKEP_E2E_KUBELET=1 ./test portable::`.
//!
//! Assertions that hold only for skep are guarded by `is_skep`.
//! docs/contributing/kubernetes-comparison.md lists the differences.

mod access;
mod api;
mod failures;
mod helm;
mod pods;
mod rollouts;
mod streams;
mod workloads;
