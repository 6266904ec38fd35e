//! Starts and cancels the updates of this host's standby copies, which are asynchronous replicas of volumes on other
//! nodes.
//!
//! Before a copy stops being a standby, this module undoes any unfinished update of that copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use skep_agent::volumes::standby::{Group, groups, must_end};
use skep_engine::volume::VolumeStore;
use skep_mirror::Progress;
use skep_model::data::volume::{HostVolumes, StandbyCopy};
use skep_os::in_background;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::link::lost_thread;
use super::orders::Orders;
use super::standby_copies::recover;
use super::update::{Limits, Notice, Report, Updater};
use crate::member::Member;

/// Delay after an unfinished update could not be undone.
const RECOVERY_RETRY: Duration = Duration::from_secs(5);

/// Work on standbys. No two jobs that run have a volume in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Update(Group),
    /// Undoes an unfinished update of a standby that is to end. That can take long, so it is no step of the keeper.
    Recover(String),
}

impl Job {
    fn names(&self) -> Vec<&String> {
        match self {
            Self::Update(group) => group.volumes.keys().collect(),
            Self::Recover(name) => vec![name],
        }
    }
}

pub(super) struct News {
    job: Job,
    /// `None` once the job has ended.
    notice: Option<Notice>,
}

struct Running {
    /// `None` once the job is cancelled. It may still write to its standbys.
    cancels: Option<DropGuard>,
    progress: BTreeMap<String, Progress>,
    problem: Option<String>,
}

pub(super) struct Standbys {
    member: Arc<Member>,
    store: VolumeStore,
    limits: Arc<Limits>,
    running: BTreeMap<Job, Running>,
    recovered: BTreeSet<String>,
    tasks: JoinSet<()>,
    /// A job sends about one a second at most.
    news: mpsc::UnboundedReceiver<News>,
    news_sender: mpsc::UnboundedSender<News>,
}

async fn recover_in_the_end(store: VolumeStore, name: String, report: Report, cancel: CancellationToken) {
    loop {
        let (own_store, own_name) = (store.clone(), name.clone());
        let recovered = in_background("update-standby", move || recover(&own_store, &own_name)).await;
        match recovered.unwrap_or_else(|| Err(lost_thread())) {
            Ok(_) => return report(Notice::Succeeded),
            Err(failure) => report(Notice::Failed(failure.into_text())),
        }
        if cancel.run_until_cancelled(tokio::time::sleep(RECOVERY_RETRY)).await.is_none() {
            return;
        }
    }
}

impl Standbys {
    pub(super) fn new(member: Arc<Member>, store: VolumeStore) -> Self {
        let (news_sender, news) = mpsc::unbounded_channel();
        Self {
            member,
            store,
            limits: Arc::default(),
            running: BTreeMap::new(),
            recovered: BTreeSet::new(),
            tasks: JoinSet::new(),
            news,
            news_sender,
        }
    }

    /// Makes the jobs match the orders. A job waits until the earlier jobs of its volumes have ended.
    pub(super) fn follow(&mut self, orders: &Orders, disk: &HostVolumes) {
        while self.tasks.try_join_next().is_some() {}
        let ending = orders.iter().filter(|(name, order)| must_end(name, order, disk));
        let ending: BTreeSet<String> = ending.map(|(name, _)| name.clone()).collect();
        self.recovered.retain(|name| ending.contains(name));
        let recoveries = ending.difference(&self.recovered).cloned().map(Job::Recover);
        let wanted: BTreeSet<Job> = groups(orders, disk).into_iter().map(Job::Update).chain(recoveries).collect();
        for (job, running) in &mut self.running {
            running.cancels.take_if(|_| !wanted.contains(job));
        }
        let busy: BTreeSet<String> = self.running.keys().flat_map(Job::names).cloned().collect();
        for job in wanted.into_iter().filter(|job| job.names().into_iter().all(|name| !busy.contains(name))) {
            self.start(job);
        }
    }

    fn start(&mut self, job: Job) {
        let send = {
            let (sender, job) = (self.news_sender.clone(), job.clone());
            move |notice| _ = sender.send(News { job: job.clone(), notice })
        };
        let send_notice = send.clone();
        let report: Report = Arc::new(move |notice| send_notice(Some(notice)));
        let cancel = CancellationToken::new();
        let running = Running { cancels: Some(cancel.clone().drop_guard()), progress: BTreeMap::new(), problem: None };
        self.running.insert(job.clone(), running);
        let (member, store, limits) = (self.member.clone(), self.store.clone(), self.limits.clone());
        self.tasks.spawn(async move {
            match job {
                Job::Update(group) => {
                    tracing::info!(volumes = ?group.volumes.keys(), node.id = %group.home, "keeping a standby");
                    Box::pin(Updater { member, store, limits, group, report, cancel }.run()).await;
                }
                Job::Recover(name) => recover_in_the_end(store, name, report, cancel).await,
            }
            send(None);
        });
    }

    pub(super) async fn news(&mut self) -> Option<News> {
        self.news.recv().await
    }

    /// Returns true if the disk must be read again.
    pub(super) fn take(&mut self, News { job, notice }: News) -> bool {
        let Some(notice) = notice else {
            self.running.remove(&job);
            return true;
        };
        let Some(running) = self.running.get_mut(&job) else { return false };
        match notice {
            Notice::Progressed(progress) => {
                running.progress = progress;
                return false;
            }
            Notice::Failed(problem) => running.problem = Some(problem),
            Notice::Succeeded => {
                running.problem = None;
                if let Job::Recover(name) = job {
                    self.recovered.insert(name);
                }
            }
        }
        running.progress.clear();
        true
    }

    /// Returns the names of the standbys that are at their last update, and that no job will change.
    pub(super) fn ready_to_end(&self) -> BTreeSet<String> {
        self.recovered.clone()
    }

    /// Adds the progress and the problems to a report that has the standbys on the disk.
    pub(super) fn fill_in(&self, report: &mut HostVolumes) {
        for (job, running) in self.running.iter().filter(|(_, running)| running.cancels.is_some()) {
            match job {
                Job::Update(group) => running.describe(group, &mut report.standbys),
                Job::Recover(name) => report.problems.extend(running.problem.clone().map(|text| (name.clone(), text))),
            }
        }
    }
}

impl Running {
    /// A standby whose folder cannot be made is listed too, with the reason.
    fn describe(&self, group: &Group, standbys: &mut BTreeMap<String, StandbyCopy>) {
        for (name, marker) in &group.volumes {
            let copy = standbys.entry(name.clone()).or_insert_with(|| StandbyCopy {
                marker: marker.clone(),
                moment: None,
                bytes: None,
                done_bytes: None,
                pause: None,
                problem: None,
            });
            copy.problem = copy.problem.take().or_else(|| self.problem.clone());
            if let Some(progress) = self.progress.get(name) {
                copy.bytes = Some(progress.bytes_total);
                copy.done_bytes = Some(progress.bytes_done);
            }
        }
    }
}
