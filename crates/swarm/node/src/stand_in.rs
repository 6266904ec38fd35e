//! A stand-in for the engine and the kernel, for this crate's tests and for benchmarks with thousands of workers. Its
//! containers exist only in memory, and start at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use skep_agent::slot::Found;
use skep_agent::task::{ContainerFacts, Exit, Observation, Started, TaskEvent};
use skep_boxed::boxed;
use skep_cluster::message::LogRequest;
use skep_model::monitoring::usage::{Sample, Usage};
use skep_model::nodes::node::NodeDescription;
use skep_model::services::task::Task;
use skep_model::worker::plan::HostPlan;
use skep_model::{ServiceId, TaskId};
use skep_os::locked;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream};
use tokio::sync::{mpsc, watch};

use crate::agent_loop::{Executor, LogLine, LogLines, TaskContext};

struct Container {
    task: TaskId,
    service: ServiceId,
    name: String,
    /// `None` before the start.
    running: watch::Sender<Option<bool>>,
    lease: watch::Sender<Duration>,
}

/// Containers of one host. Like real ones, they outlive the node that created them.
pub(super) struct StandIn {
    hostname: String,
    containers: Mutex<BTreeMap<String, Container>>,
    pub(super) plan: Mutex<Arc<HostPlan>>,
}

impl StandIn {
    pub(super) fn new(hostname: &str) -> Arc<Self> {
        Arc::new(Self { hostname: hostname.into(), containers: Mutex::default(), plan: Mutex::default() })
    }

    #[cfg(test)]
    pub(super) fn running(&self) -> Vec<TaskId> {
        let containers = locked(&self.containers);
        containers.values().filter(|c| *c.running.borrow() == Some(true)).map(|c| c.task.clone()).collect()
    }

    /// Returns true if there is no container, not even an exited one.
    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        locked(&self.containers).is_empty()
    }

    /// Ends a task's container, as if its process had exited by itself.
    #[cfg(test)]
    pub(super) fn crash(&self, task: &TaskId) {
        let containers = locked(&self.containers);
        for container in containers.values().filter(|c| c.task == *task) {
            container.running.send_replace(Some(false));
        }
    }
}

#[boxed]
impl Executor for StandIn {
    async fn describe(&self, root_pem: &str, _: Option<std::net::IpAddr>) -> NodeDescription {
        NodeDescription {
            hostname: self.hostname.clone(),
            os: "linux".into(),
            architecture: "x86_64".into(),
            nano_cpus: 4_000_000_000,
            memory_bytes: 8 << 30,
            tls_trust_root_pem: root_pem.into(),
            plugins: vec![("Network".into(), "overlay".into()), ("Volume".into(), "local".into())],
            ..NodeDescription::default()
        }
    }

    async fn observe(&self, task: &Task) -> Observation {
        let containers = locked(&self.containers);
        let Some((id, container)) = containers.iter().find(|(_, c)| c.task == task.id) else {
            return Observation::Absent;
        };
        let state = match *container.running.borrow() {
            None => ContainerFacts::Created,
            Some(true) => {
                ContainerFacts::Running { pid: 1, health: None, host_ports: Vec::new(), addresses: BTreeMap::new() }
            }
            Some(false) => ContainerFacts::Exited(Exit { code: 1, cause: String::new() }),
        };
        Observation::Known { container_id: id.clone(), state }
    }

    async fn pull(&self, task: &Task) -> Result<(), String> {
        match task.spec.container.image.as_str() {
            "missing" => Err("No such image: missing:latest".into()),
            _ => Ok(()),
        }
    }

    async fn create(&self, task: &Task, _context: &TaskContext) -> Result<String, String> {
        let id = format!("c{}", task.id);
        locked(&self.containers).insert(
            id.clone(),
            Container {
                task: task.id.clone(),
                service: task.service_id.clone(),
                name: task.name(),
                running: watch::channel(None).0,
                lease: watch::channel(Duration::ZERO).0,
            },
        );
        Ok(id)
    }

    fn has_shared_volume(&self, _container_id: &str) -> bool {
        false
    }

    async fn start(&self, _task: &Task, container_id: &str) -> Result<Started, String> {
        let containers = locked(&self.containers);
        let container = containers.get(container_id).ok_or("No such container")?;
        container.running.send_replace(Some(true));
        Ok(Started { pid: 1, ..Started::default() })
    }

    async fn listening(&self, _container_id: &str, _ports: &[u16], _at_most: Duration) {}

    async fn watch(&self, container_id: &str, events: mpsc::Sender<TaskEvent>) {
        let receiver = locked(&self.containers).get(container_id).map(|c| c.running.subscribe());
        if let Some(mut running) = receiver {
            let _ = running.wait_for(|r| *r == Some(false)).await;
        }
        let _ = events.send(TaskEvent::Exited(Exit { code: 1, cause: String::new() })).await;
    }

    async fn stop(&self, container_id: &str, _drain: skep_agent::drain::Drain, _grace: Duration) -> Result<(), String> {
        if let Some(container) = locked(&self.containers).get(container_id) {
            container.running.send_replace(Some(false));
        }
        Ok(())
    }

    async fn kill(&self, container_id: &str) -> Result<(), String> {
        self.stop(container_id, Default::default(), Duration::ZERO).await
    }

    /// Kills the container when its lease ends, as the supervisor does, whether or not there is a daemon.
    async fn lease(&self, container_id: &str, until: Duration) -> Result<(), String> {
        let (running, mut lease) = {
            let containers = locked(&self.containers);
            let container = containers.get(container_id).ok_or("No such container")?;
            let is_first = container.lease.send_replace(until).is_zero();
            if !is_first {
                return Ok(());
            }
            (container.running.clone(), container.lease.subscribe())
        };
        tokio::spawn(async move {
            while let Some(left) = { *lease.borrow_and_update() }.checked_sub(skep_os::clock::since_boot()) {
                tokio::time::sleep(left + Duration::from_millis(1)).await;
            }
            running.send_if_modified(|r| *r == Some(true) && r.replace(false).is_some());
        });
        Ok(())
    }

    async fn remove(&self, task: &Task, _container_id: Option<&str>) -> Result<(), String> {
        self.remove_stray(&task.id).await
    }

    async fn found(&self) -> Vec<Found> {
        let found = |c: &Container| Found {
            task_id: c.task.clone(),
            task_name: c.name.clone(),
            is_running: *c.running.borrow() == Some(true),
        };
        locked(&self.containers).values().map(found).collect()
    }

    async fn remove_stray(&self, task: &TaskId) -> Result<(), String> {
        locked(&self.containers).retain(|_, c| c.task != *task);
        Ok(())
    }

    async fn apply(&self, plan: &Arc<HostPlan>) -> bool {
        *locked(&self.plan) = plan.clone();
        true
    }

    /// Answers any GET with a sample of usage, and echoes everything else.
    async fn serve(&self, connection: DuplexStream) {
        let (reader, mut writer) = tokio::io::split(connection);
        let mut reader = BufReader::new(reader);
        let uptime = skep_os::clock::since_boot().as_secs_f64();
        let totals = Usage { cpu: uptime / 100.0, ..Usage::default() };
        let containers = locked(&self.containers).keys().map(|id| (id.clone(), totals)).collect();
        let sample = Sample { uptime, host: totals, containers, ..Sample::default() };
        tokio::spawn(async move {
            if reader.fill_buf().await.is_ok_and(|start| start.starts_with(b"GET /")) {
                let _ =
                    writer.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{}", serde_json::json!(sample)).as_bytes()).await;
            } else {
                let _ = tokio::io::copy(&mut reader, &mut writer).await;
            }
            let _ = writer.shutdown().await;
        });
    }

    async fn logs(&self, task: &TaskId, _request: &LogRequest) -> Result<LogLines, String> {
        let containers = locked(&self.containers);
        let container = containers.values().find(|c| c.task == *task).ok_or("its container is gone")?;
        let line = LogLine {
            service_id: container.service.clone(),
            stderr: false,
            at: crate::clock::now(),
            data: Bytes::from(format!("hello from {}\n", container.name)),
            attributes: skep_model::Labels::new(),
        };
        Ok(futures_util::stream::iter([Ok(line)]).boxed())
    }
}
