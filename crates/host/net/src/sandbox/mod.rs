//! A *sandbox* is a container's network namespace with its interfaces. These modules cover a sandbox's record on disk,
//! its generated `/etc/hosts` and `/etc/resolv.conf`, and the names that it resolves.
//!
//! The record is the file `<exec_root>/net/<container id>.json`. A restarted daemon reads that file to take over the
//! sandbox. Sandboxes are created and removed elsewhere, in the module `host`.

pub(crate) mod files;
mod names;
pub(crate) mod pod_files;
mod record;
pub(crate) mod seal;

pub(crate) use names::{ContainerNames, HostNames, HostResolv, Reach, Zones, zone_of};
pub(crate) use record::{Endpoint, EndpointKind, Record};
