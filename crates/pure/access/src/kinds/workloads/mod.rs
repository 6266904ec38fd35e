//! The admission checks for writes to services, pods and Kubernetes objects, and to their secrets, configs, routes and
//! rollbacks.

pub(crate) mod automation;
pub(crate) mod blobs;
pub(super) mod domains;
pub(crate) mod missed_guards;
pub(crate) mod objects;
pub(crate) mod pods;
pub(super) mod rollback_choice;
pub(crate) mod rollbacks;
pub(crate) mod services;
pub(super) mod stored_blob;
pub(crate) mod templates;
pub(crate) mod workload_owner;
