//! A *sandbox* is a container's network namespace with its interfaces. These modules cover a sandbox's record on disk,
//! its generated `/etc/hosts` and `/etc/resolv.conf`, and the names that it resolves.
//!
//! The record is in `<exec_root>/net/<container id>.json`, from which a restarted daemon adopts the sandbox. `host`
//! creates and removes sandboxes.

pub(crate) mod files;
mod names;
pub(crate) mod pod_files;
mod record;

pub(crate) use names::{ContainerNames, HostNames, HostResolv, Reach, Zones, zone_of};
pub(crate) use record::{Endpoint, EndpointKind, Record};
