//! The rules for the swarm as a whole: its spec, nodes, join tokens, networks, proxy, quotas and settings.

pub(crate) mod join_tokens;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod proxy;
pub(crate) mod quotas;
pub(crate) mod resources;
pub(crate) mod settings;
pub(crate) mod swarm;
