//! The leader's loop that runs users' scheduled commands inside the containers of services.
//! [`skep_control::automation::commands`] decides when each command runs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use skep_control::automation::commands::{Step, ended, next};
use skep_model::deploys::automation::commands::{CommandRequest, CommandResult};
use skep_model::services::service::Service;
use skep_model::{NodeId, ServiceId, Timestamp};
use skep_node::{LeaderLoop, LoopHandle, LoopSpec, Node, NodeError};
use skep_os::clock::now;
use skep_os::locked;
use skep_store::View;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::boxed;

const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Period of the steps while a command runs. They notice a result that could not be stored.
const CHECK_PERIOD: Duration = Duration::from_mins(1);
const RESULT_TIMEOUT: Duration = Duration::from_hours(24);
/// Attempts to store a result, which other writes to the service's record can refuse.
const MAX_ATTEMPTS: u32 = 20;

type Call = BoxFuture<'static, Result<CommandResult, String>>;

/// Runs a command on a node.
pub type Execute = dyn Fn(NodeId, CommandRequest) -> Call + Send + Sync;

/// Never returns.
#[boxed]
pub async fn run_commands(node: Node, execute: Arc<Execute>) {
    let commands = Commands { node: node.clone(), execute, awaited: Arc::default() };
    node.loops().drive(LoopSpec::outward("scheduled-commands"), Box::new(move || Box::new(commands.clone()))).await;
}

/// The commands under way, by service and run.
type Awaited = BTreeMap<(ServiceId, u64), AbortOnDropHandle<()>>;

#[derive(Clone)]
struct Commands {
    node: Node,
    execute: Arc<Execute>,
    /// They outlast the leadership, because a result is a fact that any manager may store.
    awaited: Arc<Mutex<Awaited>>,
}

#[boxed]
impl LeaderLoop for Commands {
    async fn step(&mut self, view: View, handle: &LoopHandle) -> Result<Option<Timestamp>, NodeError> {
        locked(&self.awaited).retain(|_, call| !call.is_finished());
        let (mut times, mut failure) = (Vec::new(), None);
        for service in Vec::from_iter(view.services().cloned()) {
            let subject = || format!("service {}", service.spec.name);
            match handle.isolate(subject, self.advance(&view, &service)).await {
                Some(Ok(due)) => times.extend(due),
                Some(Err(error)) => failure = Some(error),
                None => {}
            }
        }
        if !locked(&self.awaited).is_empty() {
            times.push(now().plus(CHECK_PERIOD));
        }
        failure.map_or(Ok(times.into_iter().min()), Err)
    }
}

impl Commands {
    /// Takes one service a step further. Returns the time of its next step, unless a change will cause that.
    async fn advance(&self, view: &View, service: &Service) -> Result<Option<Timestamp>, NodeError> {
        let is_awaited = |run| locked(&self.awaited).contains_key(&(service.id.clone(), run));
        match next(view, service, &is_awaited, now()) {
            Step::Wait(until) => return Ok(until),
            Step::Write(change) => self.node.write_status(change).await?,
            Step::Start { change, run, node: host, request } => {
                self.node.write_status(change).await?;
                let call = store_result(self.node.clone(), service.id.clone(), run, (self.execute)(host, request));
                locked(&self.awaited).insert((service.id.clone(), run), AbortOnDropHandle::new(tokio::spawn(call)));
            }
        }
        Ok(None)
    }
}

async fn store_result(node: Node, service: ServiceId, run: u64, call: Call) {
    let result =
        timeout(RESULT_TIMEOUT, call).await.unwrap_or_else(|_| Err("it has not ended within a day".to_owned()));
    for _ in 0..MAX_ATTEMPTS {
        let change = node.view().ok().and_then(|view| Some(ended(&view, view.service(&service)?, run, &result, now())));
        let Some(change) = change else { return };
        if node.write_status(change).await.is_ok() {
            return;
        }
        sleep(RETRY_PAUSE).await;
    }
}
