//! Plans `skep takeover`, which migrates a running Docker Swarm to skep. It turns a description of the Docker Swarm's
//! objects into the API requests that create the same objects in skep.

mod back;
mod images;
mod lost_host;
mod plan;
mod services;
#[cfg(test)]
mod tests;
mod types;
mod volumes;

pub use self::back::{
    changed_services, late_transfers, stranded_data, stranded_in_containers, transfers, transfers_before_start,
};
pub use self::plan::{missing_tasks, plan};
pub use self::types::{
    Creation, HostPlan, HostSurvey, Object, Objects, Place, Plan, Record, Stage, Survey, Transfer, VolumePlan,
};
