//! Prometheus metrics of scheduled services, autoscaling, canary updates, automatic image updates and stack quotas.
//! Every manager reports them for the whole swarm.

use skep_model::Timestamp;
use skep_model::deploys::automation::AutomationRecord;
use skep_model::deploys::automation::cron::RunState;
use skep_model::deploys::automation::scale::Scale;
use skep_model::monitoring::overview::QuotaAmounts;
use skep_model::routing::load::Comparison;
use skep_model::services::service::Service;
use skep_monitor::automation::features;
use skep_store::View;

use super::Page;
use super::services::labels;

struct Automated<'a> {
    service: &'a Service,
    record: &'a AutomationRecord,
    scale: Option<Scale>,
    /// The counts of the canary that is on trial.
    canary: Option<Comparison>,
}

/// Returns `None` for a value that the service does not have.
type Reading = fn(&Automated<'_>) -> Option<f64>;
type Amount = fn(QuotaAmounts) -> Option<f64>;

const READINGS: [(&str, Reading); 12] = [
    ("skep_schedule_last_success_timestamp_seconds", |of| {
        Some(of.record.timetable.as_ref()?.last_success.map_or(0.0, seconds))
    }),
    ("skep_schedule_next_due_timestamp_seconds", |of| of.record.timetable.as_ref()?.next_due.map(seconds)),
    ("skep_schedule_running", |of| Some(of.record.timetable.as_ref()?.running().is_some().into())),
    ("skep_schedule_last_run_failed", |of| {
        of.record.timetable.as_ref()?.runs.iter().rev().find_map(|run| match run.state {
            RunState::Succeeded => Some(0.0),
            RunState::Failed | RunState::Missed => Some(1.0),
            RunState::Running | RunState::Replaced | RunState::Skipped => None,
        })
    }),
    ("skep_scale_min_tasks", |of| Some(of.scale.as_ref()?.min as f64)),
    ("skep_scale_max_tasks", |of| Some(of.scale.as_ref()?.max as f64)),
    ("skep_canary_new_requests", |of| Some(of.canary?.new.requests as f64)),
    ("skep_canary_new_errors", |of| Some(of.canary?.new.errors as f64)),
    ("skep_canary_old_requests", |of| Some(of.canary?.old.requests as f64)),
    ("skep_canary_old_errors", |of| Some(of.canary?.old.errors as f64)),
    ("skep_canary_score", |of| Some(of.canary?.score())),
    ("skep_image_update_pending", |of| Some(of.record.image.as_ref()?.candidate.is_some().into())),
];

const AMOUNTS: [(&str, Amount); 3] = [
    ("cpus", |amounts| Some(amounts.nano_cpus? as f64 / 1e9)),
    ("memory_bytes", |amounts| Some(amounts.memory_bytes? as f64)),
    ("replicas", |amounts| Some(amounts.replicas? as f64)),
];

fn seconds(time: Timestamp) -> f64 {
    time.since(Timestamp::ZERO).as_secs() as f64
}

impl Page {
    pub(super) fn automation(&mut self, view: &View) {
        let blank = AutomationRecord::default();
        let all = Vec::from_iter(view.services().map(|service| Automated {
            service,
            record: view.automation(&service.id).unwrap_or(&blank),
            scale: view.policy(&service.spec),
            canary: view.holding_trial(service).filter(|trial| trial.verdict.is_none()).map(|trial| trial.counts),
        }));
        self.declare("skep_automation_decisions_total", "counter");
        for automated in &all {
            let [name, stack] = labels(automated.service);
            for (feature, total) in &automated.record.totals {
                self.sample("skep_automation_decisions_total", &[name, stack, ("feature", feature.as_str())], total);
            }
        }
        self.declare("skep_automation_problem", "gauge");
        for service in view.services() {
            let [name, stack] = labels(service);
            for row in features(view, service) {
                let has_problem = u8::from(!row.problem.is_empty());
                self.sample("skep_automation_problem", &[name, stack, ("feature", row.feature.as_str())], has_problem);
            }
        }
        for (name, read) in READINGS {
            self.declare(name, "gauge");
            for (service, value) in all.iter().filter_map(|automated| Some((automated.service, read(automated)?))) {
                self.sample(name, &labels(service), value);
            }
        }
    }

    pub(super) fn quotas(&mut self, view: &View) {
        let quotas = skep_access::quota_rows(view);
        for (unit, read) in AMOUNTS {
            let limits = Vec::from_iter(quotas.iter().map(|quota| (&quota.stack, quota.limits)));
            let used = Vec::from_iter(quotas.iter().map(|quota| (&quota.stack, quota.used)));
            for (side, stacks) in [("limit", limits), ("used", used)] {
                let name = format!("skep_quota_{side}_{unit}");
                self.declare(&name, "gauge");
                for (stack, value) in stacks.into_iter().filter_map(|(stack, amounts)| Some((stack, read(amounts)?))) {
                    self.sample(&name, &[("stack", stack)], value);
                }
            }
        }
    }
}
