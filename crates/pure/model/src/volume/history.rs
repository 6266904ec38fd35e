//! The record of a service's volumes and folders, which the swarm keeps after its tasks are gone (ADR 0027).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::task::Mount;

/// The resource has the service's name, and outlives the service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataHistory {
    /// The node on which it last wrote to each folder of a host. Folders that several replicas write to are left out.
    pub nodes: BTreeMap<String, NodeId>,
    /// The mounts in which the main container of its last task kept data.
    pub mounts: Vec<Mount>,
    /// Volumes that its tasks wrote to before they got others, the oldest first. Their data is outdated.
    pub former_volumes: Vec<String>,
}
