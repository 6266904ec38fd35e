//! Sandboxes: the record of a container's namespace and endpoints, its generated files, and the names it resolves.
//!
//! The record is in `<exec_root>/net/<container id>.json`, from which a restarted daemon adopts the sandbox. `host`
//! creates and removes sandboxes.

pub(crate) mod files;
mod names;
pub(crate) mod pod_files;
mod record;

pub(crate) use names::{ContainerNames, HostNames, HostResolv, Reach, Zones, zone_of};
pub(crate) use record::{Endpoint, EndpointKind, Record};
