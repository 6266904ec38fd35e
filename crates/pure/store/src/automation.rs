//! Reads a service's labels for automation, such as autoscaling and schedules, and derives the *effective service*: the
//! service as it should run right now.
//!
//! For example, the effective service of an autoscaled service has the replica count that autoscaling has chosen.

use std::borrow::Cow;

use skep_model::admin::settings::{OTHER_TOOLS, Settings};
use skep_model::deploys::automation::canary::{Trial, TrialVerdict};
use skep_model::deploys::automation::cron::{Cron, Timetable};
use skep_model::deploys::automation::images::ImageStage;
use skep_model::deploys::automation::scale::Scale;
use skep_model::deploys::automation::{AutomationRecord, Policy, other_tools};
use skep_model::resource::{ONLY, Owner, Resource};
use skep_model::services::service::{JobStatus, Mode, Service, ServiceSpec, UpdateState, UpdateStatus};
use skep_model::services::task::RestartCondition;
use skep_model::{Labels, ServiceId, Timestamp};

use crate::change::Change;
use crate::view::View;

/// The job status of a scheduled service before its first run. No task has this iteration.
const NEVER_RUN: JobStatus = JobStatus { iteration: u64::MAX, last_execution: Timestamp::ZERO };

impl View {
    /// Whether the labels of other tools are carried out.
    pub fn replaces_other_tools(&self) -> bool {
        self.get::<Settings>(ONLY).is_some_and(|settings| settings.spec.is_on(OTHER_TOOLS))
    }

    /// Returns the service's labels, with those that other tools' labels stand for.
    pub fn automation_labels<'a>(&self, spec: &'a ServiceSpec) -> Cow<'a, Labels> {
        let is_translated = other_tools::labels_of(spec).next().is_some() && self.replaces_other_tools();
        match is_translated.then(|| other_tools::translate(spec)) {
            Some(Ok(translation)) => Cow::Owned(translation.labels),
            // `explain` and an alert report the error.
            Some(Err(_)) | None => Cow::Borrowed(&spec.labels),
        }
    }

    /// Returns the settings of one feature, if the service has it. No stored service has an invalid label.
    pub fn policy<P: Policy>(&self, spec: &ServiceSpec) -> Option<P> {
        P::read(&self.automation_labels(spec)).ok().flatten()
    }

    pub fn is_scheduled(&self, spec: &ServiceSpec) -> bool {
        self.policy::<Cron>(spec).is_some()
    }

    pub fn automation(&self, service: &ServiceId) -> Option<&AutomationRecord> {
        self.get::<AutomationRecord>(service.as_str()).map(|stored| stored.spec)
    }

    pub fn timetable(&self, service: &ServiceId) -> Option<&Timetable> {
        self.automation(service)?.timetable.as_ref()
    }

    /// Returns the change that edits the service's record, or creates it.
    pub fn edit_automation(&self, service: &Service, edit: impl FnOnce(&mut AutomationRecord)) -> Change {
        let mut record = self.automation(&service.id).cloned().unwrap_or_default();
        record.service_name.clone_from(&service.spec.name);
        edit(&mut record);
        self.put(Resource::new(service.id.as_str(), record).owned_by(Some(Owner::Service(service.id.clone()))))
    }

    /// Returns the service as it is run: a scaled one has its present count, and a scheduled one is the job of its
    /// last run. The result is never stored.
    pub fn effective<'a>(&self, service: &'a Service) -> Cow<'a, Service> {
        let mut effective = Cow::Borrowed(service);
        if let Some(cron) = self.policy::<Cron>(&service.spec) {
            let job = effective.to_mut();
            job.spec.mode = cron.job_mode(service.spec.mode);
            job.update_status = None;
            let run = self.timetable(&service.id).and_then(Timetable::last_started);
            let status =
                run.and_then(|run| Some(JobStatus { iteration: run.iteration?, last_execution: run.started_at }));
            job.job_status = Some(status.unwrap_or(NEVER_RUN));
            // With endless restarts, a failing run would never end, and all later ones would be skipped.
            let restart = job.spec.task.restart.get_or_insert_default();
            if restart.max_attempts == 0 {
                restart.condition = RestartCondition::None;
            }
        } else if let Some(replicas) = self.scaled_count(service) {
            effective.to_mut().spec.mode = Mode::Replicated { replicas };
        }
        effective
    }

    /// Returns the number of tasks that autoscaling wants, or `None` if the service is not scaled.
    pub fn scaled_count(&self, service: &Service) -> Option<u64> {
        let Mode::Replicated { replicas } = service.spec.mode else { return None };
        let scale = self.policy::<Scale>(&service.spec)?;
        let count = match self.automation(&service.id).and_then(|record| record.scaling) {
            Some(scaling) if scaling.spec_version == service.spec_version => scaling.count,
            Some(scaling) => scaling.count.max(1),
            None => replicas,
        };
        Some(count.clamp(scale.min, scale.max))
    }

    /// Returns the mode whose tasks a client can wait for after a write: none of a scheduled service.
    pub fn awaited_mode(&self, service: &Service) -> Mode {
        match (service.spec.mode, self.is_scheduled(&service.spec)) {
            (Mode::Replicated { .. }, true) => Mode::Replicated { replicas: 0 },
            (Mode::ReplicatedJob { max_concurrent, .. }, true) => {
                Mode::ReplicatedJob { max_concurrent, total_completions: 0 }
            }
            (mode, _) => self.scaled_count(service).map_or(mode, |replicas| Mode::Replicated { replicas }),
        }
    }

    /// Returns the trial that keeps the service's slots on the previous template. A failed one does so until the
    /// service is rolled back or updated.
    pub fn holding_trial(&self, service: &Service) -> Option<&Trial> {
        let trial = self.automation(&service.id)?.trial.as_ref()?;
        let is_its_update = |update: &UpdateStatus| {
            update.started_at == trial.started_at && matches!(update.state, UpdateState::Updating | UpdateState::Paused)
        };
        let holds = match trial.verdict {
            None => true,
            Some(TrialVerdict::Failed(_)) => service.update_status.as_ref().is_some_and(is_its_update),
            Some(TrialVerdict::Passed | TrialVerdict::Superseded) => false,
        };
        (holds && trial.spec_version == service.spec_version).then_some(trial)
    }

    /// Returns the service with its previous template, while a canary tries the present one.
    pub fn before_canary(&self, service: &Service) -> Option<Service> {
        self.holding_trial(service)?;
        let spec = ServiceSpec { mode: service.spec.mode, ..service.previous_spec.as_deref()?.clone() };
        Some(Service { spec, spec_version: service.previous_spec_version?, ..service.clone() })
    }

    /// Whether the service's update is one that the leader began for a newer image.
    pub fn is_installing_image(&self, service: &Service) -> bool {
        let watch = self.automation(&service.id).and_then(|record| record.image.as_ref());
        let installing = watch.filter(|watch| matches!(watch.stage, ImageStage::Installing(_)));
        let candidate = installing.and_then(|watch| watch.candidate.as_ref());
        candidate.is_some_and(|candidate| candidate.image == service.spec.task.container.image)
    }
}
