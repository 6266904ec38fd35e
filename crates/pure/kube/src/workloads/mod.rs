//! Kubernetes workloads, such as Deployments and Jobs, and their pods.
//!
//! Each stored workload is compiled to one swarm service ([`service`]), which the leader runs. Pods, `ReplicaSets` and
//! all statuses are computed from that service's tasks ([`pod_counts`]). Docker's services appear as workloads, too
//! ([`docker`]).

mod adoption;
pub(crate) mod autoscalers;
mod cells;
pub(crate) mod cron_jobs;
pub(crate) mod daemon_sets;
pub(crate) mod deployments;
mod docker;
pub(crate) mod history;
mod job_policies;
pub(crate) mod jobs;
mod orphans;
mod own_pods;
mod pod_counts;
pub(crate) mod pod_edits;
pub(crate) mod pods;
mod release;
pub(crate) mod replica_sets;
mod runs;
mod service;
pub(crate) mod stateful_sets;
#[cfg(test)]
mod tests;

pub(crate) use self::jobs::expiries;
pub(crate) use self::orphans::{has_let_go, has_stopping_pods, orphan, remove_orphans, spent_orphans};
pub(crate) use self::service::remove as stop_pods;
