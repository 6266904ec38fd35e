//! The state of one backup or restore run on this host. The run has a job for each volume. The jobs that need the
//! writing containers to be frozen share a single freeze.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::data::backup::policy::{HOOK_LABEL, MAX_PAUSE_LABEL};
use skep_model::data::backup::{Job, JobProgress, JobResult, JobState, Method, RunOrder, Stage};

use super::{Event, MAX_TEXT_BYTES, Step, WAIT_FOR_OTHERS};

#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a job has only one at a time")]
enum Phase {
    /// A live backup or a hook waits for its release. Nothing runs yet.
    Held,
    Preparing(JobProgress),
    Prepared,
    /// The writers are frozen, and the job has not been told yet.
    Frozen,
    Capturing,
    Captured,
    /// The freeze held for this time, and the job has not been told yet.
    Cleared(Duration),
    Working {
        progress: JobProgress,
        pause: Option<Duration>,
    },
    Done(JobResult),
    Failed(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Freeze {
    /// Nothing is frozen: the freeze is yet to come, or over.
    #[default]
    Absent,
    Asked(Pause),
    /// `is_shared` is true once the stage has shown that all hosts are frozen.
    Holding {
        pause: Pause,
        since: Duration,
        is_shared: bool,
    },
    Thawing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pause {
    max_pause: Duration,
    moment: Timestamp,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Run {
    jobs: BTreeMap<String, Phase>,
    freeze: Freeze,
    /// Jobs that have left the order or were failed here, and still run.
    to_cancel: BTreeSet<String>,
}

impl Phase {
    fn runs(&self) -> bool {
        !matches!(self, Self::Held | Self::Done(_) | Self::Failed(_))
    }

    fn needs_freeze(&self) -> bool {
        matches!(self, Self::Prepared | Self::Frozen | Self::Capturing | Self::Captured)
    }

    fn working(pause: Option<Duration>) -> Self {
        Self::Working { progress: JobProgress::default(), pause }
    }

    /// A long reason loses its middle, because its end has the remedy, or the last line of a hook's errors.
    fn failed(mut reason: String) -> Self {
        const GAP: &str = " … ";
        const KEPT_BYTES: usize = (MAX_TEXT_BYTES - GAP.len()) / 2;
        if reason.len() > MAX_TEXT_BYTES {
            let middle = reason.floor_char_boundary(KEPT_BYTES)..reason.ceil_char_boundary(reason.len() - KEPT_BYTES);
            reason.replace_range(middle, GAP);
        }
        Self::Failed(reason)
    }
}

impl Run {
    pub(super) fn is_idle(&self) -> bool {
        self.jobs.is_empty() && self.to_cancel.is_empty() && self.freeze == Freeze::Absent
    }

    /// `order` is `None` when the run has left this host's orders.
    pub(super) fn next_step(&mut self, order: Option<&RunOrder>, now: Duration) -> Option<Step> {
        let is_ordered = |volume: &String| order.is_some_and(|order| order.jobs.contains_key(volume));
        let withdrawn = self.jobs.extract_if(.., |volume, _| !is_ordered(volume));
        self.to_cancel.extend(withdrawn.filter(|(_, phase)| phase.runs()).map(|(volume, _)| volume));
        self.while_frozen(order, now)
            .or_else(|| order.and_then(|order| self.begin(order)))
            .or_else(|| order.and_then(|order| self.freeze(order)))
            .or_else(|| order.and_then(|order| self.proceed(order)))
            .or_else(|| self.to_cancel.pop_first().map(Step::Cancel))
    }

    fn begin(&mut self, order: &RunOrder) -> Option<Step> {
        for (volume, ordered) in order.jobs.iter().filter(|(_, ordered)| ordered.may_begin) {
            if self.jobs.contains_key(volume) {
                continue;
            }
            let phase = match &ordered.job {
                Job::Save { .. } if !ordered.job.pauses() => Phase::Held,
                Job::Save { .. } if order.stage.moment().is_some() => Phase::failed(too_late()),
                Job::Save { .. } => Phase::Preparing(JobProgress::default()),
                _ => Phase::working(None),
            };
            let runs = phase.runs();
            self.jobs.insert(volume.clone(), phase);
            if runs {
                return Some(Step::Begin(volume.clone()));
            }
        }
        None
    }

    fn freeze(&mut self, order: &RunOrder) -> Option<Step> {
        let moment = order.stage.moment().filter(|_| self.freeze == Freeze::Absent)?;
        self.fail(|phase| matches!(phase, Phase::Preparing(_)), &too_late());
        let prepared = self.jobs.iter().filter(|(_, phase)| **phase == Phase::Prepared);
        let volumes: Vec<String> = prepared.map(|(volume, _)| volume.clone()).collect();
        let max_pause = volumes.iter().filter_map(|volume| max_pause(&order.jobs.get(volume)?.job)).min()?;
        self.freeze = Freeze::Asked(Pause { max_pause, moment });
        Some(Step::Freeze { volumes, max_pause })
    }

    fn while_frozen(&mut self, order: Option<&RunOrder>, now: Duration) -> Option<Step> {
        // The deadline goes first: a host that gets the stage `Thawing` too late may have thawed already.
        if self.gives_up_at().is_some_and(|deadline| now >= deadline) {
            let reason = self.why_given_up();
            self.fail(Phase::needs_freeze, &reason);
        }
        let Freeze::Holding { pause, is_shared, .. } = &mut self.freeze else { return None };
        *is_shared |= order.is_some_and(|order| matches!(order.stage, Stage::Thawing(_)));
        if let Some((volume, phase)) = self.jobs.iter_mut().find(|(_, phase)| **phase == Phase::Frozen) {
            *phase = Phase::Capturing;
            return Some(Step::Capture { volume: volume.clone(), moment: pause.moment });
        }
        let is_waiting = |phase: &Phase| *phase == Phase::Capturing || (*phase == Phase::Captured && !*is_shared);
        if self.jobs.values().any(is_waiting) {
            return None;
        }
        self.freeze = Freeze::Thawing;
        Some(Step::Thaw)
    }

    /// Lets the jobs go on that waited for the end of this host's freeze.
    fn proceed(&mut self, order: &RunOrder) -> Option<Step> {
        if self.freeze != Freeze::Absent {
            return None;
        }
        self.jobs.iter_mut().find_map(|(volume, phase)| {
            let (step, pause) = match (&*phase, order.stage) {
                (Phase::Cleared(pause), _) => (Step::Store(volume.clone()), Some(*pause)),
                (Phase::Held, Stage::Thawing(moment)) => (Step::Release { volume: volume.clone(), moment }, None),
                _ => return None,
            };
            *phase = Phase::working(pause);
            Some(step)
        })
    }

    pub(super) fn gives_up_at(&self) -> Option<Duration> {
        match self.freeze {
            Freeze::Holding { pause, since, is_shared: true } => Some(since + pause.max_pause),
            Freeze::Holding { pause, since, is_shared: false } => Some(since + pause.max_pause.min(WAIT_FOR_OTHERS)),
            Freeze::Absent | Freeze::Asked(_) | Freeze::Thawing => None,
        }
    }

    fn why_given_up(&self) -> String {
        match self.freeze {
            Freeze::Holding { pause, is_shared: true, .. } => format!(
                "the changed files were not copied within the longest pause of {} s, so the tasks were resumed; raise \
                 the label {MAX_PAUSE_LABEL}, or back up with the label {HOOK_LABEL}",
                pause.max_pause.as_secs()
            ),
            _ => "the leader did not confirm in time that the backup's other nodes had paused, so the tasks were \
                  resumed; check `docker node ls`, and back up again"
                .to_owned(),
        }
    }

    fn fail(&mut self, is_affected: impl Fn(&Phase) -> bool, reason: &str) {
        for (volume, phase) in self.jobs.iter_mut().filter(|(_, phase)| is_affected(phase)) {
            *phase = Phase::failed(reason.to_owned());
            self.to_cancel.insert(volume.clone());
        }
    }

    fn advance(&mut self, from: &Phase, to: &Phase) {
        self.jobs.values_mut().filter(|phase| *phase == from).for_each(|phase| phase.clone_from(to));
    }

    pub(super) fn note(&mut self, event: Event, now: Duration) {
        match (event, self.freeze) {
            (Event::Frozen(Ok(())), Freeze::Asked(pause)) => {
                self.freeze = Freeze::Holding { pause, since: now, is_shared: false };
                self.advance(&Phase::Prepared, &Phase::Frozen);
            }
            (Event::Thawed(Ok(pause)), Freeze::Thawing) => {
                self.freeze = Freeze::Absent;
                self.advance(&Phase::Captured, &Phase::Cleared(pause));
            }
            (Event::Frozen(Err(reason)) | Event::Thawed(Err(reason)), _) => {
                self.freeze = Freeze::Absent;
                self.fail(Phase::needs_freeze, &reason);
            }
            (Event::Frozen(Ok(())) | Event::Thawed(Ok(_)), _) => {}
            (Event::Progress(volume, new), _) => {
                if let Some(Phase::Preparing(progress) | Phase::Working { progress, .. }) = self.jobs.get_mut(&volume) {
                    *progress = new;
                }
            }
            (Event::Prepared(volume), _) => {
                if let Some(phase @ Phase::Preparing(_)) = self.jobs.get_mut(&volume) {
                    *phase = Phase::Prepared;
                }
            }
            (Event::Captured(volume), _) => {
                if let Some(phase @ Phase::Capturing) = self.jobs.get_mut(&volume) {
                    *phase = Phase::Captured;
                }
            }
            (Event::Ended(volume, result), _) => {
                if let Some(phase) = self.jobs.get_mut(&volume).filter(|phase| phase.runs()) {
                    *phase = ended(phase, result);
                }
            }
        }
    }

    pub(super) fn states(&self) -> BTreeMap<String, JobState> {
        let state = |phase: &Phase| match phase {
            Phase::Preparing(progress) => JobState::Preparing(*progress),
            Phase::Held | Phase::Prepared => JobState::Prepared,
            Phase::Frozen | Phase::Capturing | Phase::Captured => JobState::Frozen,
            Phase::Cleared(_) => JobState::Working(JobProgress::default()),
            Phase::Working { progress, .. } => JobState::Working(*progress),
            Phase::Done(result) => JobState::Done(result.clone()),
            Phase::Failed(reason) => JobState::Failed(reason.clone()),
        };
        self.jobs.iter().map(|(volume, phase)| (volume.clone(), state(phase))).collect()
    }
}

fn ended(phase: &Phase, result: Result<JobResult, String>) -> Phase {
    match (phase, result) {
        (_, Err(reason)) => Phase::failed(reason),
        (Phase::Working { pause, .. }, Ok(JobResult::Saved { snapshot, added_bytes, .. })) => {
            Phase::Done(JobResult::Saved { snapshot, added_bytes, pause: *pause })
        }
        (Phase::Working { .. }, Ok(result)) => Phase::Done(result),
        (_, Ok(_)) => Phase::failed("the backup ended before its pause did; report this as a fault of skep".to_owned()),
    }
}

fn max_pause(job: &Job) -> Option<Duration> {
    match job {
        Job::Save { method: Method::Paused { max_pause }, .. } => Some(*max_pause),
        _ => None,
    }
}

fn too_late() -> String {
    "the backup was not ready when the other volumes were paused; back up again".to_owned()
}
