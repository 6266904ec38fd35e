//! Translates between Kubernetes pods and swarm tasks: a `PodSpec` becomes a task template, and a task's status becomes
//! a pod status.

mod columns;
mod container;
mod fields;
pub(crate) mod gates;
mod network;
mod probes;
pub(crate) mod resources;
mod run_rules;
mod states;
mod status;
mod template;
mod values;
mod volumes;

pub(crate) use self::columns::COLUMNS;
pub(crate) use self::fields::FIELDS;
pub(crate) use self::states::why_not_started;
pub(crate) use self::status::add_status;
pub(crate) use self::template::compile;
pub(crate) use self::values::deadline;
