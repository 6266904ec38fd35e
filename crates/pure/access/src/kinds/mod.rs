//! The admission rules for each kind of object: services, networks, secrets, stacks and so on.
//!
//! Every function first authorizes the caller, and then validates the request and resolves its names. It asks for
//! expensive facts, such as a registry's answer, last.

pub(crate) mod cluster;
pub(crate) mod identities;
pub(crate) mod recovery;
pub(crate) mod sources;
pub(crate) mod stacks;
pub(crate) mod storage;
pub(crate) mod workloads;
