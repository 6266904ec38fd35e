//! Services and their tasks: specs, states, pods, templates, and the settings that Docker's services lack.

pub mod check;
pub mod extras;
pub mod lifecycle;
pub mod node_selection;
pub mod overlap;
pub mod pod;
pub mod pod_status;
pub mod service;
pub(crate) mod stop_after;
pub mod storage;
pub mod task;
pub mod task_end;
pub mod task_error;
pub(crate) mod task_extras;
pub mod template;
