//! The record of the volumes and bind mounts that a service has used. The swarm keeps it after the service's tasks are
//! gone (ADR 0027).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::NodeId;
use crate::services::task::Mount;

/// The resource has the service's name, and outlives the service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataHistory {
    /// The node on which it last wrote to each folder of a host. Folders that several replicas write to are left out.
    pub nodes: BTreeMap<String, NodeId>,
    /// The mounts in which the main container of its last task kept data.
    pub mounts: Vec<Mount>,
    /// Volumes that its tasks wrote to before they got others, the oldest first. Their data is outdated.
    pub former_volumes: Vec<String>,
    /// The host name of each replica's first task, by slot. Some programs name their files after it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_names: BTreeMap<u64, String>,
    /// The passwords with which a known database last started, by variable.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub passwords: BTreeMap<String, Password>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    /// It tells only whether the password is another one.
    pub digest: String,
    /// True once the data may have another password. From then on each start sets it, unless the data has got it.
    pub has_changed: bool,
}

impl Password {
    pub fn digest_of(salt: &str, password: &[u8]) -> String {
        hex::encode(Sha256::new_with_prefix(salt).chain_update(password).finalize())
    }
}
