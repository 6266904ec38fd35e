//! The leader's loop that tests whether services work, by requesting their pages as a visitor would. It sends the
//! requests that [`skep_control::visits`] asks for, and stores the results.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use skep_boxed::boxed;
use skep_control::visits::{Order, Report, Visitor};
use skep_model::monitoring::verdict::{HostAnswer, HostQuestion, PageAnswer};
use skep_model::{NodeId, Timestamp};
use skep_node::{LeaderLoop, LoopHandle, LoopSpec, Node, NodeError};
use skep_os::clock::now;
use skep_store::View;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::hosts::{Call, HostCall};
use crate::observer::Observer;

/// Route at which a host answers a [`HostQuestion`].
pub const QUESTION_PATH: &str = "/skep/tasks/listeners";
const LOOP: LoopSpec = LoopSpec { debounce: Duration::from_millis(10), ..LoopSpec::named("visits") };
/// The pause after a step is this many times as long as its decision, so that many services cost little of a core.
const PAUSE_FACTOR: u32 = 19;
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// Never returns.
#[boxed]
pub async fn visit_sites(observer: Arc<Observer>, call: Arc<Call>) {
    let loops = observer.node.loops().clone();
    let make = move || -> Box<dyn LeaderLoop> {
        Box::new(Visits {
            observer: observer.clone(),
            call: call.clone(),
            visitor: Visitor::default(),
            checks: JoinSet::new(),
            rests_until: Instant::now(),
        })
    };
    loops.drive(LOOP, Box::new(make)).await;
}

struct Visits {
    observer: Arc<Observer>,
    call: Arc<Call>,
    visitor: Visitor,
    checks: JoinSet<Report>,
    rests_until: Instant,
}

impl Visits {
    /// A check that has panicked would be awaited for ever, so the whole loop starts again.
    fn take(&mut self, ended: Result<Report, tokio::task::JoinError>) {
        match ended.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(report) => self.visitor.take(report),
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_cancelled)) => {}
        }
    }
}

#[boxed]
impl LeaderLoop for Visits {
    async fn step(&mut self, view: View, _: &LoopHandle) -> Result<Option<Timestamp>, NodeError> {
        if self.rests_until > Instant::now() {
            tokio::time::sleep_until(self.rests_until).await;
        }
        while let Some(ended) = self.checks.try_join_next() {
            self.take(ended);
        }
        let begun = Instant::now();
        // The state may have changed during the pause. The node has no view yet while it makes a new swarm.
        let round = self.visitor.step(&self.observer.node.view().unwrap_or(view), now());
        self.rests_until = Instant::now() + (begun.elapsed() * PAUSE_FACTOR).min(LONGEST_PAUSE);
        for order in round.orders {
            self.checks.spawn(carry_out(self.observer.clone(), self.call.clone(), order));
        }
        if !round.changes.is_empty() {
            self.observer.node.write_statuses(round.changes).await?;
        }
        Ok(round.due)
    }

    async fn work_ended(&mut self) {
        match self.checks.join_next().await {
            Some(ended) => self.take(ended),
            None => std::future::pending().await,
        }
    }
}

async fn carry_out(observer: Arc<Observer>, call: Arc<Call>, order: Order) -> Report {
    let own = observer.node.clone();
    match order {
        Order::Visit { task, address, pages } => {
            let begun = Instant::now();
            let answers = join_all(pages.iter().map(|page| own.visit(address, page))).await;
            // Any other answer is a matter of the verdict.
            if answers.iter().all(|answer| matches!(answer, PageAnswer::Status(..500))) {
                observer.record_page_time(&task, begun.elapsed());
            }
            Report::Visited { task, answers: pages.into_iter().zip(answers).collect() }
        }
        Order::Ask { node, question } => {
            let answer = answer(own, &*call, &node, question).await;
            Report::Asked { node, answer }
        }
    }
}

async fn answer(own: Node, call: &Call, node: &NodeId, question: HostQuestion) -> Option<HostAnswer> {
    if own.info().node_id.as_ref() == Some(node) {
        return Some(skep_os::blocking(move || own.answer(&question)).await);
    }
    HostCall::new(node, QUESTION_PATH).ask(call, &question).await.ok()
}
