//! Decides whether a task fits on a node, from the task's requirements and the node's free resources. The scheduler,
//! the orchestrators and volume moves all use this module.

mod destinations;
mod eviction;
mod filter;
mod hardware;
mod node_loads;
mod relations;
mod requirements;
mod topology;
mod vacancies;

use skep_model::NodeId;
use skep_model::nodes::node::Node;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{Task, TaskSpec, TaskState};
use skep_store::{SlotKey, View};

pub(crate) use destinations::Destinations;
pub(crate) use filter::Refusal;
pub(crate) use hardware::Hardware;
pub(crate) use node_loads::{Load, NodeLoads, ServicePlacement};
pub(crate) use relations::{Relations, named_service};
pub(crate) use requirements::Requirements;
pub(crate) use skep_model::nodes::constraint_check::Check;
pub(crate) use vacancies::{Vacancies, may_move};

/// Whether a node could run tasks of this template at all, whatever else it runs. For global services.
pub(crate) fn fits_statically(spec: &TaskSpec) -> impl Fn(&Node) -> bool + use<> {
    let requirements = Requirements::of(spec, &[]);
    move |node| requirements.as_ref().is_ok_and(|requirements| requirements.fits_node(node))
}

/// The same for a service's template, and for the addresses of its ports.
pub(crate) fn fits_service(spec: &ServiceSpec) -> impl Fn(&Node) -> bool + use<> {
    let requirements = Requirements::of(&spec.task, spec.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports));
    move |node| requirements.as_ref().is_ok_and(|requirements| requirements.fits_node(node))
}

/// Returns the node of the slot's newest task that was assigned.
pub(crate) fn last_node(view: &View, task: &Task) -> Option<NodeId> {
    let slot = SlotKey::of(task)?;
    let assigned = view.tasks_of_slot(&task.service_id, &slot).filter(|it| it.status.state >= TaskState::Assigned);
    assigned.max_by_key(|it| it.meta.created_at)?.node_id.clone()
}
