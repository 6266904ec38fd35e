//! The driver that runs all of the leader's background loops.
//!
//! A loop is a [`LoopSpec`] and a [`LeaderLoop`]. Each step of a loop reads the state, and returns the time at which
//! the next step is due. The driver starts the loop on election, and drops it when the leadership ends. It also marks
//! the loop's writes with the Raft term, debounces changes, retries a failed step, and restarts the loop after a panic.
//! [`LoopStatus`] decides how long the driver waits before such a retry or restart.
//!
//! A panic in a loop must never end the daemon. Each new leader would panic on the same state, until no manager was
//! left.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use skep_cluster::Result;
use skep_consensus::{Consensus, EventStream, Notice};
use skep_control::loops::LoopStatus;
use skep_model::Timestamp;
use skep_model::data::backup::Recovery;
use skep_model::error::sentence;
use skep_os::locked;
use skep_store::{Event, View};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::boxed;
use crate::clock::now;

/// Shortest wait for a due time, so that one in the past cannot make a loop spin.
const MIN_REST: Duration = Duration::from_millis(20);
/// Longest wait for a due time, because the clock may be set meanwhile.
const MAX_REST: Duration = Duration::from_mins(1);

tokio::task_local! {
    static TERM: u64;
}

/// Returns the term of the leader's loop that the caller works for. Its writes are refused in another term.
pub(crate) fn term_of_caller() -> Option<u64> {
    TERM.try_with(|term| *term).ok()
}

#[derive(Clone, Copy)]
pub struct LoopSpec {
    /// The name in metrics and alerts.
    pub name: &'static str,
    /// Changes of the state within this time are handled together.
    pub debounce: Duration,
    /// Whether a change needs a step.
    pub is_concerned: fn(&Event) -> bool,
    /// True if the outside can see its work, so that it rests while the swarm is a rehearsal.
    pub is_outward: bool,
}

impl LoopSpec {
    /// A loop that looks at every change, a quarter of a second later.
    pub const fn named(name: &'static str) -> Self {
        Self { name, debounce: Duration::from_millis(250), is_concerned: |_| true, is_outward: false }
    }

    pub const fn outward(name: &'static str) -> Self {
        Self { is_outward: true, ..Self::named(name) }
    }
}

/// The state of a loop during one leadership. It is made anew after a panic.
#[boxed]
pub trait LeaderLoop: Send {
    /// Does what is due. Returns the time of the next step if nothing changes; `None` sets no timer.
    async fn step(&mut self, view: View, handle: &LoopHandle) -> Result<Option<Timestamp>>;

    /// Completes when background work of an earlier step has ended. It must be cancel safe.
    async fn work_ended(&mut self) {
        std::future::pending().await
    }
}

/// Makes the state of a loop.
pub type MakeLoop = Box<dyn Fn() -> Box<dyn LeaderLoop> + Send + Sync>;

/// One period in which this manager leads.
#[derive(Clone)]
pub(crate) struct Tenure {
    pub(crate) consensus: Consensus,
    pub(crate) term: u64,
    pub(crate) is_over: CancellationToken,
}

/// The loops of this host, and how each has fared. Cheap to clone.
#[derive(Clone, Default)]
pub struct Loops {
    tenure: watch::Sender<Option<Tenure>>,
    statuses: Arc<Mutex<BTreeMap<&'static str, LoopStatus>>>,
    /// For tests: the loops that have had their injected panic. `None` if none is wanted.
    injected: Option<Arc<Mutex<BTreeSet<&'static str>>>>,
}

impl Loops {
    /// With `injects_panics`, every loop panics once, when it first starts.
    pub(crate) fn new(injects_panics: bool) -> Self {
        Self { injected: injects_panics.then(Arc::default), ..Self::default() }
    }

    pub(crate) fn set_tenure(&self, tenure: Option<Tenure>) {
        if tenure.is_none() {
            locked(&self.statuses).values_mut().for_each(LoopStatus::stopped);
        }
        self.tenure.send_replace(tenure);
    }

    /// Returns the loops that have ever run on this host, by name.
    pub fn statuses(&self) -> BTreeMap<&'static str, LoopStatus> {
        locked(&self.statuses).clone()
    }

    /// Returns the handle for a loop that has its own waits. If this manager leads, its writes name the present term.
    pub fn handle(&self, name: &'static str) -> LoopHandle {
        LoopHandle { name, term: self.tenure.borrow().as_ref().map(|tenure| tenure.term), loops: self.clone() }
    }

    /// Runs a loop whenever this manager leads. Never returns.
    #[boxed]
    pub async fn drive(&self, spec: LoopSpec, make: MakeLoop) {
        let mut tenures = self.tenure.subscribe();
        loop {
            let tenure = tenures.borrow_and_update().clone();
            if let Some(tenure) = tenure {
                self.drive_in(tenure, spec, &make).await;
            }
            // It cannot fail while `self` has the sender.
            let _ = tenures.changed().await;
        }
    }

    /// Runs a loop until the tenure is over.
    pub(crate) async fn drive_in(&self, tenure: Tenure, spec: LoopSpec, make: &MakeLoop) {
        let handle = LoopHandle { name: spec.name, term: Some(tenure.term), loops: self.clone() };
        let start = || handle.take_steps(&tenure.consensus, spec, make()).boxed();
        tenure.is_over.run_until_cancelled(handle.supervise(&start)).await;
    }
}

/// A loop's link to the driver.
#[derive(Clone)]
pub struct LoopHandle {
    name: &'static str,
    term: Option<u64>,
    loops: Loops,
}

impl LoopHandle {
    /// Does the work for one object, such as `service web`, also in another task. A panic in it is reported and gives
    /// `None`, so that the other objects go on.
    pub async fn isolate<T>(&self, subject: impl Fn() -> String, work: impl Future<Output = T>) -> Option<T> {
        let outcome = AssertUnwindSafe(self.in_term(work)).catch_unwind().await;
        outcome.inspect_err(|_| _ = self.panicked(&format!("it panicked on {}", subject()))).ok()
    }

    /// Runs `work` so that its writes are refused once the term is over.
    pub async fn in_term<T>(&self, work: impl Future<Output = T>) -> T {
        match self.term {
            Some(term) => TERM.scope(term, work).await,
            None => work.await,
        }
    }

    /// Runs a loop until it returns, and starts it again after each panic.
    pub async fn supervise<'a>(&self, start: &(dyn Fn() -> BoxFuture<'a, ()> + Sync)) {
        while let Err(pause) = self.run_once(async { start().await }.boxed()).await {
            sleep(pause).await;
        }
    }

    /// Runs a loop until it returns. After a panic, the error is the pause before it may start again.
    pub(crate) async fn run_once(&self, work: BoxFuture<'_, ()>) -> std::result::Result<(), Duration> {
        let must_panic = self.loops.injected.as_ref().is_some_and(|injected| locked(injected).insert(self.name));
        let work = async {
            assert!(!must_panic, "a test has asked for this panic");
            work.await;
        };
        // The panic's own message is in the log only, because it may quote a user's data.
        AssertUnwindSafe(work).catch_unwind().await.map_err(|_| self.panicked("it panicked"))
    }

    pub fn succeeded(&self) {
        self.edit_status(|status| status.succeeded(now()));
    }

    /// Records an error, and logs it unless it repeats the last one. Returns the pause before the next try.
    pub fn failed(&self, error: &str) -> Duration {
        self.edit_status(|status| {
            if status.last_error.as_ref().is_none_or(|last| !error.starts_with(&last.text)) {
                tracing::info!(r#loop = self.name, error, "a loop of the leader repeats its step");
            }
            status.failed(error, now())
        })
    }

    pub(crate) fn panicked(&self, error: &str) -> Duration {
        tracing::error!(r#loop = self.name, error, "a loop of the leader has panicked, and goes on");
        self.edit_status(|status| status.panicked(error, now()))
    }

    fn edit_status<T>(&self, edit: impl FnOnce(&mut LoopStatus) -> T) -> T {
        edit(locked(&self.loops.statuses).entry(self.name).or_default())
    }

    /// Returns when consensus has shut down.
    async fn take_steps(&self, consensus: &Consensus, spec: LoopSpec, mut state: Box<dyn LeaderLoop>) {
        let mut events = consensus.events();
        loop {
            while let Some(Some(_)) = events.next().now_or_never() {}
            let view = consensus.view();
            let step =
                async { if spec.is_outward && view.is_passive() { Ok(None) } else { state.step(view, self).await } };
            let rest = match self.in_term(step).await {
                Ok(due) => {
                    self.succeeded();
                    due.map(|due| due.since(now()).clamp(MIN_REST, MAX_REST))
                }
                Err(error) => Some(self.failed(&sentence(&error))),
            };
            tokio::select! {
                goes_on = next_change(&mut events, spec) => if !goes_on { return },
                () = self.in_term(state.work_ended()) => {}
                () = sleep(rest.unwrap_or(MAX_REST)), if rest.is_some() => {}
            }
        }
    }
}

/// Waits for a change that concerns the loop, and then for its debounce time. Returns false if no more can come.
async fn next_change(events: &mut EventStream, spec: LoopSpec) -> bool {
    while let Some(notice) = events.next().await {
        let is_concerned = match notice {
            Notice::Applied { events, .. } => {
                events.iter().any(|event| (spec.is_concerned)(event) || event.is_about::<Recovery>())
            }
            Notice::Resync { .. } => true,
        };
        if is_concerned {
            sleep(spec.debounce).await;
            return true;
        }
    }
    false
}
