//! A fake disk that holds a host's volumes in the tests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_agent::volumes::{Step, may_use, must_fetch, next_step, settled_removals};
use skep_model::data::backup::RunOrder;
use skep_model::data::volume::search::{SearchOutcome, answer};
use skep_model::data::volume::{Arrival, ArrivalState, HostVolumes, LocalVolume, OrderKind, SetAsideCopy, StandbyCopy};
use skep_model::worker::assignment::AssignmentSet;
use skep_model::{STACK_LABEL, TaskId};

#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) report: HostVolumes,
    /// True if the copies that arrive here complete their round at the next call of [`Disk::obey`].
    pub(super) may_copy: bool,
    /// The results of searches, by subject.
    pub(super) search_outcomes: BTreeMap<String, SearchOutcome>,
    /// True if those rounds fail.
    pub(super) is_full: bool,
    /// The last orders about runs. The jobs change their state only when a test says so.
    pub(super) runs: BTreeMap<String, RunOrder>,
    /// Names of the volumes that a running task has. They cannot be set aside.
    pub(crate) in_use: BTreeSet<String>,
}

impl Disk {
    /// Puts a file into a volume, which is created if need be.
    pub(super) fn write(&mut self, name: &str) -> &mut LocalVolume {
        let volume = self.report.volumes.entry(name.to_owned()).or_default();
        volume.is_empty = false;
        volume
    }

    pub(super) fn has_data(&self, name: &str) -> bool {
        self.report.volumes.get(name).is_some_and(|volume| !volume.is_empty)
    }

    pub(crate) fn may_start(&self, set: &AssignmentSet, task: &TaskId) -> Result<(), String> {
        let mut names = set.homed.get(task).into_iter().flatten();
        names.try_for_each(|name| may_use(name, set.volumes.get(name), self.report.marker(name)))
    }

    pub(crate) fn obey(&mut self, set: &AssignmentSet) {
        let may_copy = std::mem::take(&mut self.may_copy);
        self.report.found = answer(&set.searches, |subject| {
            self.search_outcomes.get(subject).copied().unwrap_or(SearchOutcome::Nothing)
        });
        self.runs = set.runs.clone();
        self.report.jobs.retain(|run, _| set.runs.contains_key(run));
        let is_ordered = |name: &String, epoch: u64| {
            set.volumes
                .get(name)
                .is_some_and(|order| matches!(order.kind, OrderKind::Fetch { epoch: e, .. } if e == epoch))
        };
        self.report.arriving.retain(|name, arrival| is_ordered(name, arrival.epoch));
        for marker in settled_removals(&set.volumes, &self.report) {
            self.report.removed.remove(&marker);
        }
        for (name, order) in &set.volumes {
            while let Some(step) = next_step(name, order, &self.report) {
                if step == Step::SetAside && self.in_use.contains(name) {
                    break;
                }
                self.take(name, step);
            }
            let OrderKind::Fetch { epoch, is_last, .. } = order.kind else { continue };
            if !may_copy || !must_fetch(name, order, &self.report) {
                continue;
            }
            let state = match (self.is_full, is_last) {
                (true, _) => ArrivalState::Failed("no space left on device".into()),
                (false, false) => ArrivalState::CaughtUp { total_bytes: 1, expected_pause: Duration::ZERO },
                (false, true) => {
                    self.report.arriving.remove(name);
                    self.write(name).marker = Some(order.marker(epoch));
                    continue;
                }
            };
            self.report.arriving.insert(name.clone(), Arrival { epoch, state });
        }
    }

    fn take(&mut self, name: &str, step: Step) {
        let HostVolumes { volumes, set_aside, standbys, .. } = &mut self.report;
        match step {
            Step::Create(labels) => {
                let stack = labels.get(STACK_LABEL).cloned().unwrap_or_default();
                volumes.insert(name.to_owned(), LocalVolume { is_empty: true, stack, ..LocalVolume::default() });
            }
            Step::Mark(marker) => volumes.get_mut(name).unwrap().marker = Some(marker),
            Step::SetAside => {
                let marker = volumes.remove(name).unwrap().marker;
                let key = marker.as_ref().map_or_else(|| "unmarked".to_owned(), |marker| marker.key());
                set_aside.insert(key, SetAsideCopy { name: name.to_owned(), marker, ..SetAsideCopy::default() });
            }
            Step::BringBack { key, marker } => {
                set_aside.remove(&key).unwrap();
                self.write(name).marker = Some(marker);
            }
            Step::EndStandby => {
                let StandbyCopy { marker, moment, .. } = standbys.remove(name).unwrap();
                if let Some(since) = moment {
                    let copy = SetAsideCopy { name: name.to_owned(), marker: Some(marker.clone()), since, bytes: None };
                    set_aside.insert(marker.key(), copy);
                }
            }
            Step::Discard { key } => drop(set_aside.remove(&key).unwrap()),
        }
    }
}
