//! A cheap saved copy of the store's large tables. Comparing it with a later copy shows what has changed.

use std::sync::Arc;

use skep_model::nodes::node::Node;
use skep_model::services::service::Service;
use skep_model::services::task::Task;
use skep_model::shared_map::SharedMap;
use skep_model::{NodeId, ServiceId, TaskId};

use crate::View;

/// Compare two with [`skep_model::shared_map::differences`]. An old one keeps the objects that have since changed.
#[derive(Clone, Debug, Default)]
pub struct Checkpoint {
    pub nodes: SharedMap<NodeId, Arc<Node>>,
    pub services: SharedMap<ServiceId, Arc<Service>>,
    pub tasks: SharedMap<TaskId, Arc<Task>>,
}

impl View {
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint { nodes: self.nodes.clone(), services: self.services.clone(), tasks: self.tasks.clone() }
    }
}
