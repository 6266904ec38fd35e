//! The loop for this host's copy of one replicated volume. It reads and reports the copy's state, and takes the next
//! step towards the state that the leader has ordered.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::OptionFuture;
use skep_agent::volumes::replication::{CopyState, Step, creation, must_convert, next_step};
use skep_drbd::Replicas;
use skep_engine::Engine;
use skep_model::data::volume::replication::{BlockCopy, CopyContent, CopyNote, CopyRole};
use skep_model::data::volume::{OrderKind, VolumeOrder};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::conversion::{Conversion, Converter};
use super::copy::{LocalCopy, Observation};
use super::report::{Damper, Entry, FIGURES_PERIOD, Report};
use super::steps::{Next, Steps};
use crate::volumes::orders::FreshOrders;

/// Period while a copy is missing or cannot be read: somebody may mount its disk.
const MISSING_PERIOD: Duration = Duration::from_secs(2);
/// The first report waits this long for a program of the previous daemon. The first step waits until it has ended.
const PROGRAMS_AWAITED: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct ActorContext {
    pub(super) engine: Engine,
    pub(super) replicas: Replicas,
    pub(super) orders: FreshOrders,
    pub(super) kernel_changes: watch::Receiver<String>,
    pub(super) report: watch::Sender<Report>,
    pub(super) converter: Converter,
}

struct Actor {
    host: ActorContext,
    steps: Steps,
    /// The volume's name, and the order about it that was read last.
    name: String,
    order: Option<VolumeOrder>,
    conversion: Conversion,
    damper: Damper,
    is_stalled: bool,
}

/// Runs while the copy `key` exists, is ordered, or has a volume in the engine.
pub(super) async fn run(host: ActorContext, key: String) {
    let report = host.report.clone();
    let outcome = Actor::run(host, key.clone()).await;
    report.send_if_modified(|report| report.set(&key, None));
    if let Err(error) = outcome {
        tracing::warn!(copy = key, error, "cannot open a block copy");
        sleep(MISSING_PERIOD).await;
    }
}

impl Actor {
    async fn run(host: ActorContext, key: String) -> Result<(), String> {
        let copy = LocalCopy::open(host.engine.clone(), host.replicas.clone(), key).await?;
        let mut volume_changes = host.engine.volumes().changes();
        let mut actor = Self {
            host,
            steps: Steps::new(copy.clone()),
            name: String::new(),
            order: None,
            conversion: Conversion::default(),
            damper: Damper::default(),
            is_stalled: false,
        };
        let mut programs = pin!(copy.await_programs());
        loop {
            match timeout(PROGRAMS_AWAITED, &mut programs).await {
                Ok(ended) => break ended?,
                Err(_) => _ = actor.look().await,
            }
        }
        loop {
            volume_changes.mark_unchanged();
            actor.host.kernel_changes.mark_unchanged();
            match actor.look().await {
                Next::Take(_) if actor.host.orders.of(&actor.name) != actor.order => {}
                Next::Take(step) => actor.steps.begin(&actor.name, step).await,
                Next::Rest(longest) => actor.rest(longest, &mut volume_changes).await,
                Next::End => return Ok(()),
            }
        }
    }

    async fn rest(&mut self, longest: Option<Duration>, volume_changes: &mut watch::Receiver<()>) {
        let known = self.order.as_ref();
        tokio::select! {
            Some(ended) = self.steps.slow.join_next() => if let Ok((step, outcome)) = ended {
                self.steps.end(&self.name, step, outcome).await;
            },
            () = self.host.orders.until(&self.name, |order| order != known) => {}
            () = self.conversion.changed() => {}
            Ok(()) = self.host.kernel_changes.changed() => {}
            Ok(()) = volume_changes.changed() => {}
            Some(()) = OptionFuture::from(longest.map(sleep)) => {}
        }
    }

    fn read_order(&mut self, name: String) {
        let order = self.host.orders.of(&name);
        if order != self.order {
            self.steps.attempts.hurry();
        }
        (self.name, self.order) = (name, order);
    }

    fn publish(&self, entry: Option<Entry>) {
        self.host.report.send_if_modified(|report| report.set(self.steps.copy.key(), entry));
    }

    /// Reads the copy's state, and reports it.
    async fn look(&mut self) -> Next {
        let note = match &self.steps.note {
            Some(note) => note.clone(),
            None => match self.steps.copy.read_note().await {
                Ok(Some(note)) => self.steps.note.insert(note).clone(),
                missing => return self.look_at_missing(missing.err()).await,
            },
        };
        self.read_order(note.name.clone());
        let marker = match &self.order {
            Some(order @ VolumeOrder { kind: OrderKind::Keep { epoch, .. }, .. }) => Some(order.marker(*epoch)),
            _ => None,
        };
        let Observation { state, mut used_bytes, plain_container } =
            match self.steps.copy.observe(note, marker, self.steps.is_busy()).await {
                Ok(observation) => observation,
                Err(error) => {
                    tracing::warn!(volume = self.name, error, "cannot read the state of a block copy");
                    return Next::Rest(Some(MISSING_PERIOD));
                }
            };
        let step = self.follow_order(&state);
        let CopyState { note, mut device, .. } = state;
        let next = self.steps.schedule(step, device.is_some().then_some(FIGURES_PERIOD));
        let is_frozen = device.is_some_and(|device| device.is_frozen);
        // Another copy of this volume, which is set aside, must not take the word back.
        if is_frozen || self.is_stalled {
            self.is_stalled = is_frozen;
            self.host.engine.volumes().set_stalled(&self.name, is_frozen);
        }
        if let Some(device) = &mut device {
            self.damper.damp(device, &mut used_bytes, Instant::now());
        }
        let copy =
            Box::new(BlockCopy { note, device, used_bytes, plain_container, problem: self.steps.attempts.problem() });
        self.publish(Some(Entry::Present { copy, conversion: self.conversion.arrival() }));
        next
    }

    /// Starts or ends the conversion, and returns the next step.
    fn follow_order(&mut self, state: &CopyState) -> Option<Step> {
        let (copy, order) = (&self.steps.copy, self.order.as_ref());
        let converting = order.filter(|order| must_convert(copy.key(), order, state));
        self.conversion.follow(&self.host.converter, copy, &self.name, converting);
        let filled = || Step::Note(CopyNote { content: CopyContent::Data, ..state.note.clone() });
        next_step(copy.key(), order?, state, skep_os::clock::now())
            .or_else(|| self.conversion.has_filled().then(filled))
    }

    /// `error` is present if the copy may exist, and its note cannot be read.
    async fn look_at_missing(&mut self, error: Option<String>) -> Next {
        let copy = self.steps.copy.clone();
        let role_in = |order: &VolumeOrder| {
            Some(order.replication.copy.as_ref().filter(|ordered| ordered.key == copy.key())?.role)
        };
        let offered = copy.offered_as().await;
        let is_offered = offered.is_some();
        let ordered = self.host.orders.all().into_iter().flatten().find(|(_, order)| role_in(order).is_some());
        let Some(name) = offered.or(ordered.map(|(name, _)| name)) else { return Next::End };
        self.read_order(name);
        let step = self.order.as_ref().and_then(|order| match role_in(order) {
            None | Some(CopyRole::Second) if is_offered => Some(Step::Withdraw),
            Some(_) if error.is_none() => creation(&self.name, order),
            _ => None,
        });
        let next = self.steps.schedule(step, Some(MISSING_PERIOD));
        let problem = error.or_else(|| self.steps.attempts.problem());
        self.publish(problem.map(|problem| Entry::Missing { name: self.name.clone(), problem }));
        next
    }
}
