//! The leader's loop that carries out the steps of [`skep_control::automation::commands`].

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use skep_control::automation::commands::{Step, ended, next};
use skep_model::automation::commands::{CommandRequest, CommandResult};
use skep_model::{NodeId, ServiceId};
use skep_node::Node;
use skep_os::clock::now;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::boxed;

/// Changes of the state within this time are handled together.
const DEBOUNCE: Duration = Duration::from_millis(250);
/// Longest wait for a due time, because the clock may be set meanwhile.
const MAX_REST: Duration = Duration::from_mins(1);
const RESULT_TIMEOUT: Duration = Duration::from_hours(24);
/// Attempts to store a result, which other writes to the service's record can refuse.
const MAX_ATTEMPTS: u32 = 20;

type Call = BoxFuture<'static, Result<CommandResult, String>>;

/// Runs a command on a node.
pub type Execute = dyn Fn(NodeId, CommandRequest) -> Call + Send + Sync;

/// Never returns. While this host does not lead, or no service has a command, it sets no timer.
#[boxed]
pub async fn run_commands(node: Node, execute: Box<Execute>) {
    let mut changes = node.changes();
    let mut calls = JoinSet::new();
    let mut awaited = BTreeMap::<(ServiceId, u64), AbortHandle>::new();
    loop {
        awaited.retain(|_, call| !call.is_finished());
        let mut times = Vec::new();
        if let Some(view) = node.view_as_leader() {
            for service in Vec::from_iter(view.services().cloned()) {
                let step = next(&view, &service, &|run| awaited.contains_key(&(service.id.clone(), run)), now());
                let written = match step {
                    Step::Wait(until) => {
                        times.extend(until);
                        continue;
                    }
                    Step::Write(change) => node.write_status(change).await,
                    Step::Start { change, run, node: host, request } => node.write_status(change).await.map(|()| {
                        let call = store_result(node.clone(), service.id.clone(), run, execute(host, request));
                        awaited.insert((service.id.clone(), run), calls.spawn(call));
                    }),
                };
                times.extend(written.is_err().then(|| now().plus(DEBOUNCE)));
            }
        }
        let rest = times.into_iter().min().map(|due| due.since(now()).min(MAX_REST));
        tokio::select! {
            _ = changes.changed() => sleep(DEBOUNCE).await,
            Some(_) = calls.join_next() => {}
            () = sleep(rest.unwrap_or(MAX_REST)), if rest.is_some() => {}
        }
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
        sleep(DEBOUNCE).await;
    }
}
