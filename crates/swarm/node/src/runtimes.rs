//! The daemon's async runtimes.
//!
//! Heartbeats, consensus and gossip have their own runtime, which keeps heartbeats on time while the API is busy. That
//! runtime has one thread. With several threads, most events would wake a second thread, which would double the cost of
//! an idle host.

use tokio::runtime::{Handle, RuntimeFlavor};

#[derive(Clone, Debug)]
pub struct Runtimes {
    /// Runs the API, the engine, the data plane and the leader's decisions.
    pub main: Handle,
    /// Runs the traffic between hosts. Long computations on it must use `computing`.
    pub cluster: Handle,
    /// Runs the connections of a large swarm's workers to a manager. Elsewhere its thread never wakes.
    pub sessions: Handle,
}

impl Runtimes {
    /// Uses the caller's runtime for everything.
    pub(crate) fn current() -> Self {
        Self { main: Handle::current(), cluster: Handle::current(), sessions: Handle::current() }
    }
}

/// Runs a long computation, while another thread takes over the runtime's other tasks.
pub(crate) fn computing<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Polls `work` in the caller's task, but with `runtime` as the current one: the tasks that it spawns run there.
pub(crate) async fn spawning_on<F: Future>(runtime: &Handle, work: F) -> F::Output {
    let mut work = Box::pin(work);
    std::future::poll_fn(|context| {
        let _entered = runtime.enter();
        work.as_mut().poll(context)
    })
    .await
}
