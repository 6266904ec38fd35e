//! Carries out one action that a task's state machine asks for, such as starting its container, and sends the result to
//! the worker loop.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use skep_agent::fence::may_run_until;
use skep_agent::pod::{Action, Order, Outcome, PodEvent};
use skep_agent::spec::pod::by_container;
use skep_agent::task::{Effect, LISTEN_TIMEOUT, Observation, Started, TaskEvent, ports_awaited};
use skep_model::TaskId;
use skep_model::services::task::Task;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::executor::{Executor, TaskContext};
use super::pod_supply::PodSupply;
use super::pods::Pods;
use super::session::Assignments;
use super::volume_gate::VolumeGate;

/// An effect that is being carried out.
pub(super) struct Act {
    pub(super) executor: Arc<dyn Executor>,
    pub(super) heavy: Arc<Semaphore>,
    pub(super) context: Arc<TaskContext>,
    pub(super) gate: VolumeGate,
    pub(super) assignments: watch::Receiver<Option<Assignments>>,
    /// The task's volumes that have a home.
    pub(super) homed: BTreeSet<String>,
    pub(super) results: mpsc::Sender<(TaskId, TaskEvent)>,
    pub(super) answered: watch::Receiver<Option<Duration>>,
    /// Ends what may take long. The rest is finished.
    pub(super) cancel: CancellationToken,
    pub(super) task: Task,
    pub(super) container_id: Option<String>,
}

impl Act {
    /// A task with a replicated volume takes no turn, because a frozen device would make it keep that from all others.
    /// It waits for the volume to be mounted.
    async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        if !self.has_replicated_volume() {
            return self.heavy.acquire().await.ok();
        }
        self.cancel.run_until_cancelled(Box::pin(self.gate.await_mounts(&self.task.id, &self.homed))).await;
        None
    }

    fn has_replicated_volume(&self) -> bool {
        let assignments = self.assignments.borrow();
        let mut orders = self.homed.iter().filter_map(|name| assignments.as_ref()?.set.volumes.get(name));
        orders.any(|order| order.replication.copy.is_some())
    }

    async fn create(&self) -> Result<String, String> {
        self.gate.check(&self.task.id, &self.homed).await?;
        self.executor.create(&self.task, &self.context).await
    }

    /// Starts a container. If it may not run without a manager, it gets its lease first. `own` is its task in
    /// [`by_container`].
    async fn start(&self, own: &Task, container_id: &str) -> Result<Started, String> {
        if self.task.stop_after().is_some() {
            let mut answered = self.answered.clone();
            let heard = self.cancel.run_until_cancelled(answered.wait_for(Option::is_some)).await;
            let heard = heard.and_then(Result::ok).ok_or("this node ends")?.unwrap_or_default();
            if let Some(until) = may_run_until(&self.task, heard) {
                self.executor.lease(container_id, until).await?;
            }
        }
        self.gate.check(&self.task.id, &self.homed).await?;
        self.executor.restore_files(own, &self.context, container_id)?;
        self.executor.start(own, container_id).await
    }

    /// Returns `None` if the task is no pod.
    fn pods(&self) -> Option<Pods> {
        self.task.spec.pod.as_ref()?;
        Some(Pods { node_address: self.node_address(), ..self.executor.pods()? })
    }

    /// Returns `None` unless the task is a Kubernetes pod on the host's network.
    fn node_address(&self) -> Option<Ipv4Addr> {
        if self.task.spec.setup().is_none() || !self.task.networks.is_empty() {
            return None;
        }
        Some(self.assignments.borrow().as_ref()?.set.nodes.get(self.task.node_id.as_ref()?)?.vtep)
    }

    /// Returns `None` unless the task is a Kubernetes pod.
    fn supply(&self) -> Option<Box<PodSupply>> {
        let Pods { engine, .. } = self.task.spec.setup().and_then(|_| self.pods())?;
        Some(Box::new(PodSupply { engine, assignments: self.assignments.clone(), task: self.task.clone() }))
    }

    async fn pull(&self) -> Result<(), String> {
        match self.supply() {
            Some(supply) => Box::pin(supply.prepare_host(&*self.executor)).await,
            None => self.executor.pull(&self.task).await,
        }
    }

    /// Returns `None` if the node ends first.
    async fn perform_in_pod(&self, order: &Order) -> Option<Outcome> {
        let (pods, id) = (self.pods()?, order.container_id.as_str());
        let result = match order.action {
            Action::Start => {
                let _turn = self.turn().await;
                let own = by_container(&self.task).nth(order.index).filter(|_| !self.cancel.is_cancelled())?;
                if let Err(reason) = self.gate.check(&self.task.id, &self.homed).await {
                    return Some(Outcome::Barred(reason));
                }
                if let Some(supply) = self.supply() {
                    if supply.has_lost_image(id) {
                        return Some(Outcome::Barred("its image was lost when the host went down".to_owned()));
                    }
                    if let Err(wait_reason) = supply.prepare_start(order.index, id).await {
                        return Some(Outcome::MustWait(wait_reason));
                    }
                }
                self.start(&own, id).await.map(drop)
            }
            Action::RunHooks => self.cancel.run_until_cancelled(pods.run_hooks(&self.task, order)).await?,
            Action::Probe { kind, after } => {
                return self.cancel.run_until_cancelled(pods.probe(&self.task, order, kind, after)).await;
            }
            Action::AwaitPorts => {
                let ports = ports_awaited(&self.task);
                self.cancel.run_until_cancelled(self.executor.listening(id, &ports, LISTEN_TIMEOUT)).await.map(Ok)?
            }
            Action::Stop { drain, grace } => {
                let grace = self.cancel.run_until_cancelled(pods.request_stop(&self.task, order, grace)).await?;
                self.cancel.run_until_cancelled(self.executor.stop(id, drain, grace)).await?
            }
            Action::Kill => self.executor.kill(id).await,
            Action::Close => {
                pods.close(id).await;
                Ok(())
            }
        };
        Some(result.map_or_else(Outcome::Failed, |()| Outcome::Passed))
    }

    pub(super) async fn perform(self, effect: Effect) {
        let container_id = self.container_id.clone().unwrap_or_default();
        let event = match effect {
            Effect::Observe => {
                let observation = self.executor.observe(&self.task).await;
                if let Observation::Known { container_id, .. } = &observation {
                    self.report_volumes(container_id).await;
                }
                TaskEvent::Observed(observation)
            }
            Effect::Pull => match self.cancel.run_until_cancelled(self.pull()).await {
                Some(pulled) => TaskEvent::Pulled(pulled),
                None => return,
            },
            Effect::Create => {
                let _turn = self.turn().await;
                if self.cancel.is_cancelled() {
                    return;
                }
                let created = self.create().await;
                if self.cancel.is_cancelled() {
                    // Whoever removes the containers of this node may have looked before this one was there.
                    let _ = self.executor.remove(&self.task, None).await;
                    return;
                }
                if let Ok(container_id) = &created {
                    self.report_volumes(container_id).await;
                }
                TaskEvent::Created(created)
            }
            Effect::Start => {
                let started = {
                    let _turn = self.turn().await;
                    if self.cancel.is_cancelled() {
                        return;
                    }
                    match self.pods() {
                        Some(pods) => pods.open(&container_id).await,
                        None => self.start(&self.task, &container_id).await,
                    }
                };
                let runs = started.is_ok();
                let ports = ports_awaited(&self.task);
                if runs && !ports.is_empty() {
                    let listening = self.executor.listening(&container_id, &ports, LISTEN_TIMEOUT);
                    self.cancel.run_until_cancelled(listening).await;
                }
                self.send(TaskEvent::Started(started)).await;
                if runs {
                    self.watch(&container_id).await;
                }
                return;
            }
            Effect::Pod(order) => match Box::pin(self.perform_in_pod(&order)).await {
                Some(outcome) => TaskEvent::Pod(PodEvent::Done(order, outcome)),
                None => return,
            },
            Effect::Wait => return self.watch(&container_id).await,
            Effect::Stop { drain, grace } => {
                let stopped = self.executor.stop(&container_id, drain, grace);
                match self.cancel.run_until_cancelled(stopped).await {
                    Some(Err(error)) => TaskEvent::StopFailed(error),
                    Some(Ok(())) | None => return,
                }
            }
            Effect::Kill => match self.executor.kill(&container_id).await {
                Ok(()) => return,
                Err(error) => TaskEvent::StopFailed(error),
            },
            Effect::Remove => TaskEvent::Removed(self.executor.remove(&self.task, self.container_id.as_deref()).await),
            Effect::RemoveStray | Effect::Report(_) | Effect::Forget => return,
        };
        self.send(event).await;
    }

    async fn report_volumes(&self, container_id: &str) {
        if self.executor.has_shared_volume(container_id) {
            self.send(TaskEvent::HasSharedVolume).await;
        }
    }

    async fn send(&self, event: TaskEvent) {
        let _ = self.results.send((self.task.id.clone(), event)).await;
    }

    async fn watch(&self, container_id: &str) {
        let (events, mut happened) = mpsc::channel(16);
        let watch = async {
            match (self.pods(), self.supply()) {
                (Some(pods), Some(supply)) => tokio::select! {
                    () = pods.watch(&self.task, events.clone()) => {}
                    () = Box::pin(supply.tend(container_id, events)) => {}
                },
                (Some(pods), None) => pods.watch(&self.task, events).await,
                (None, _) => self.executor.watch(container_id, events).await,
            }
        };
        let pass_on = async {
            while let Some(event) = happened.recv().await {
                self.send(event).await;
            }
        };
        self.cancel.run_until_cancelled(async { tokio::join!(watch, pass_on) }).await;
    }
}
