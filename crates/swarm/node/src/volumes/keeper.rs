//! The keeper, the host's main loop for volumes: it reads the volumes on disk, reports them to the leader, and takes
//! the steps that the leader's orders call for.
//!
//! The leader waits for a report before it starts a task or assigns a volume to another node, so every change is
//! reported at once. The loop's own steps only rename things and write small files. Slow work, such as copying,
//! deleting and measuring, runs outside the loop.

use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_agent::volumes::settled_removals;
use skep_engine::Engine;
use skep_engine::volume::{VolumeError, VolumeStore};
use skep_model::data::volume::HostVolumes;
use skep_model::error::sentence;
use skep_os::{blocking, in_background};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::arrivals::Arrivals;
use super::images::Images;
use super::jobs::SurveyRequest;
use super::orders::{FreshOrders, Orders};
use super::sizes::{self, Measured, Sizes};
use super::standbys::Standbys;
use super::steps::Steps;
use super::{replication, report};
use crate::agent_loop::EngineExecutor;
use crate::member::Member;

/// Delay after the disk could not be read or tidied.
const RETRY: Duration = Duration::from_secs(5);
/// How often the disk's room is read. A deploy decides by it, and by the sizes, whether a snapshot fits.
const ROOM_PERIOD: Duration = Duration::from_secs(3);

pub(super) struct Keeper {
    member: Arc<Member>,
    store: VolumeStore,
    engine: Engine,
    /// `None` until a leader has sent assignments.
    orders: Option<Orders>,
    /// The last survey. `None` until one has succeeded: a failed look must not be reported as an empty disk.
    disk: Option<Arc<HostVolumes>>,
    look_again_at: Option<Instant>,
    steps: Steps,
    arrivals: Arrivals,
    standbys: Standbys,
    images: Images,
    block_copies: watch::Receiver<replication::Report>,
    /// Requests that wait for the next survey that succeeds.
    survey_requests: Vec<SurveyRequest>,
    sizes: Sizes,
    measuring: JoinSet<Option<Vec<Measured>>>,
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

/// Returns when the room differs from the reported one.
async fn room_changes(store: &VolumeStore, disk: Option<&HostVolumes>) {
    let reported = disk.and_then(|disk| disk.room_bytes);
    loop {
        tokio::time::sleep(ROOM_PERIOD).await;
        let store = store.clone();
        if Some(sizes::room(blocking(move || store.space()).await, reported)) != reported {
            return;
        }
    }
}

impl Keeper {
    pub(super) fn new(
        member: Arc<Member>,
        store: VolumeStore,
        executor: Arc<EngineExecutor>,
        block_copies: watch::Receiver<replication::Report>,
    ) -> Self {
        Self {
            engine: executor.engine.clone(),
            arrivals: Arrivals::new(member.clone(), store.clone(), executor.clone()),
            standbys: Standbys::new(member.clone(), store.clone()),
            images: Images::new(executor),
            block_copies,
            survey_requests: Vec::new(),
            member,
            store,
            orders: None,
            disk: None,
            look_again_at: None,
            steps: Steps::default(),
            sizes: Sizes::default(),
            measuring: JoinSet::new(),
        }
    }

    pub(super) async fn run(mut self, mut survey_requests: mpsc::Receiver<SurveyRequest>) {
        let mut orders = FreshOrders(self.member.assignments());
        let mut changes = self.store.changes();
        let _ = self.block_copies.wait_for(replication::Report::is_complete).await;
        let mut must_look = true;
        loop {
            while must_look {
                changes.mark_unchanged();
                self.orders = orders.all();
                must_look = self.look().await.unwrap_or_else(|error| {
                    tracing::warn!(error = sentence(&error), "cannot read or tidy this host's volumes");
                    self.look_again_at = Some(Instant::now() + RETRY);
                    false
                });
            }
            self.publish();
            must_look = tokio::select! {
                biased;
                Some(news) = self.arrivals.news() => self.arrivals.take(news).await,
                Some(news) = self.standbys.news() => self.standbys.take(news),
                Some(request) = survey_requests.recv() => {
                    self.survey_requests.push(request);
                    true
                }
                Some(measured) = self.measuring.join_next() => {
                    self.sizes.note(measured.ok().flatten().unwrap_or_default(), Instant::now());
                    // A folder that has vanished is noticed here, too.
                    true
                }
                () = sleep_until(self.sizes.next_due()), if self.measuring.is_empty() => {
                    self.measure();
                    false
                }
                () = orders.differ_from(self.orders.as_ref()) => true,
                Ok(()) = changes.changed() => true,
                () = sleep_until(self.look_again_at) => true,
                () = room_changes(&self.store, self.disk.as_deref()) => true,
                Ok(()) = self.block_copies.changed() => false,
            };
        }
    }

    /// Reads the disk, reports it, and acts on fresh orders. Returns true if it has changed the disk.
    async fn look(&mut self) -> Result<bool, VolumeError> {
        let store = self.store.clone();
        let expected = self.orders.iter().flat_map(Orders::keys).cloned().collect();
        let reported = self.disk.as_ref().and_then(|disk| disk.room_bytes);
        let survey = move || {
            let room_bytes = Some(sizes::room(store.space(), reported));
            store.survey(&expected).map(|disk| HostVolumes { room_bytes, ..disk })
        };
        let disk = Arc::new(blocking(survey).await?);
        self.sizes.follow(&disk, Instant::now());
        if disk.room_bytes != reported {
            self.sizes.hasten();
        }
        self.disk = Some(disk.clone());
        if let Some(orders) = &self.orders {
            self.arrivals.follow(orders, &disk);
            self.standbys.follow(orders, &disk);
            self.images.follow(orders);
        }
        self.publish();
        self.survey_requests.drain(..).for_each(|request| _ = request.send(()));

        let rest = report::look_again_after(&disk, self.orders.as_ref().unwrap_or(&Orders::new()));
        self.look_again_at = rest.map(|rest| Instant::now() + rest);
        let Some(orders) = self.orders.clone() else { return Ok(false) };
        let (store, mut steps) = (self.store.clone(), std::mem::take(&mut self.steps));
        let engine = self.engine.clone();
        let writer_of = move |folder: &str| Some(engine.writers_of_folder(folder).first()?.name.clone());
        let ready_to_end = self.standbys.ready_to_end();
        let (steps, has_acted, forgotten) = blocking(move || {
            let has_acted = steps.pass(&store, &writer_of, &orders, &disk, &ready_to_end);
            let forgotten = settled_removals(&orders, &disk).iter().try_for_each(|marker| store.forget_removal(marker));
            (steps, has_acted, forgotten)
        })
        .await;
        self.steps = steps;
        if has_acted {
            return Ok(true);
        }
        self.look_again_at = self.look_again_at.into_iter().chain(self.steps.retry_at()).min();
        forgotten.and(self.arrivals.remove_unused().await).map(|()| false)
    }

    fn measure(&mut self) {
        let (store, due) = (self.store.clone(), self.sizes.take_due(Instant::now()));
        let measure = move || due.into_iter().map(|subject| subject.measure(&store)).collect();
        self.measuring.spawn(in_background("measure-volumes", measure));
    }

    fn publish(&self) {
        let Some(disk) = self.disk.as_deref() else { return };
        let mut new = HostVolumes { arriving: self.arrivals.states(), problems: self.steps.problems(), ..disk.clone() };
        new.knows_new_jobs = true;
        self.sizes.fill_in(&mut new);
        self.standbys.fill_in(&mut new);
        self.block_copies.borrow().fill_in(&mut new);
        report::limit(&mut new, self.orders.as_ref().unwrap_or(&Orders::new()));
        self.member.volume_report().send_if_modified(|sent| {
            // `search::relay` and `jobs::relay` write these tables.
            new.found = sent.as_ref().map(|sent| sent.found.clone()).unwrap_or_default();
            new.jobs = sent.as_ref().map(|sent| sent.jobs.clone()).unwrap_or_default();
            let is_changed = sent.as_deref() != Some(&new);
            *sent = Some(Arc::new(new));
            is_changed
        });
    }
}
