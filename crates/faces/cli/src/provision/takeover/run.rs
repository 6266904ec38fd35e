//! The state of a running takeover from Docker: its hosts and its progress record. The steps that the switch to skep
//! and the return to Docker share are here, too.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use serde_json::Value;
use skep_provision::docker::{Container, Task, TaskState};
use skep_provision::protocol::Request;
use skep_provision::takeover::{HostPlan, Record, Stage, missing_tasks};

use crate::provision::fleet::{FleetFlags, say, tell_all};
use crate::provision::host::{Host, PATIENCE, retry};

pub(super) struct Run<'a> {
    pub(super) flags: &'a FleetFlags,
    /// In the order of the plan. The first is a manager.
    pub(super) hosts: Vec<Host>,
    pub(super) record: Record,
    pub(super) unlock_key: Option<String>,
    pub(super) timeout: Duration,
}

impl Run<'_> {
    pub(super) fn manager(&self) -> &Host {
        &self.hosts[0]
    }

    pub(super) fn planned(&self) -> impl Iterator<Item = (&Host, &HostPlan)> {
        self.hosts.iter().zip(&self.record.plan.hosts)
    }

    /// The hosts that are nodes of Docker's swarm: all, or none.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &HostPlan> {
        self.record.plan.hosts.iter().filter(|host| !host.node_id.is_empty())
    }

    /// Returns the words that limit "everything runs", if hosts were left out.
    pub(super) fn exceptions(&self) -> String {
        let hosts = self.record.plan.left_out.join(", ");
        if hosts.is_empty() { hosts } else { format!(", except what has its data on {hosts}") }
    }

    pub(super) async fn enter(&mut self, stage: Stage) -> anyhow::Result<()> {
        super::outage::protect(&stage);
        self.record.stage = stage;
        self.record.serial += 1;
        self.write_record().await
    }

    pub(super) async fn write_record(&self) -> anyhow::Result<()> {
        tell_all(&self.hosts, Request::WriteRecord(Box::new(self.record.clone()))).await
    }

    /// It also proves that the user has the right unlock key, without which Docker would not start again.
    pub(super) async fn read_secrets(&self) -> anyhow::Result<()> {
        let Some(first) = self.nodes().next() else { return Ok(()) };
        self.manager()
            .tell(Request::ReadSecrets { docker_root: first.docker_root.clone(), unlock_key: self.unlock_key.clone() })
            .await
    }

    /// Lets Docker place tasks again, and starts the plain containers that the takeover has stopped.
    pub(super) async fn unpause(&mut self) -> anyhow::Result<()> {
        for host in self.nodes() {
            self.restore_availability(host).await?;
        }
        if self.record.stage == Stage::Resuming {
            for (host, plan) in self.planned() {
                start_containers(host, plan).await?;
            }
        }
        self.enter(Stage::Returned).await
    }

    pub(super) async fn restore_availability(&self, host: &HostPlan) -> anyhow::Result<()> {
        let restore = |spec: &mut Value| spec["Availability"] = host.node_spec.availability.clone().into();
        self.manager().update(&format!("/nodes/{}", host.node_id), restore).await
    }

    /// Waits until as much runs as before, on whichever engine has the hosts. It must last for a moment.
    pub(super) async fn verify(&self) -> anyhow::Result<Duration> {
        const LASTING: Duration = Duration::from_secs(3);
        let began = std::time::Instant::now();
        retry(self.timeout, async || {
            let first = self.require_running().await?;
            let took = began.elapsed();
            tokio::time::sleep(LASTING).await;
            ensure!(first.is_subset(&self.require_running().await?), "some containers end soon after their start");
            Ok(took)
        })
        .await
    }

    /// Returns a mark for each start of a task or container that runs.
    async fn require_running(&self) -> anyhow::Result<BTreeSet<String>> {
        let (mut missing, mut starts) = (Vec::new(), BTreeSet::new());
        if self.nodes().next().is_some() {
            let tasks: Vec<Task> = self.manager().list("/tasks").await?;
            missing = missing_tasks(&self.record.plan, &self.manager().list("/services").await?, &tasks);
            starts.extend(
                tasks.iter().filter(|task| task.status.state == TaskState::Running).map(|task| task.id.clone()),
            );
        }
        for (host, plan) in self.planned() {
            for name in &plan.running {
                let state = host.get::<Container>(&format!("/containers/{name}/json")).await?.state;
                missing.extend(
                    (!state.is_well())
                        .then(|| format!("the container {name} on {} is not running and healthy", plan.hostname)),
                );
                starts.insert(state.started_at);
            }
        }
        ensure!(missing.is_empty(), "not everything runs again:\n  {}", missing.join("\n  "));
        Ok(starts)
    }
}

pub(super) async fn start_containers(host: &Host, plan: &HostPlan) -> anyhow::Result<()> {
    for container in &plan.running {
        // dockerd attaches to an overlay only once its node has a session.
        let start = async || host.post(&format!("/containers/{container}/start"), Value::Null).await;
        if let Err(error) = retry(PATIENCE / 4, start).await {
            ensure!(!host.is_lost(), error);
            say(&format!("{error:#}"));
        }
    }
    Ok(())
}
