//! Sets the resource quotas of stacks, and enforces them on the writes of operators (users who are limited to some
//! stacks).
//!
//! A quota is compared with the highest use that the stack's service specs allow. For example, an autoscaled service
//! counts with its maximum number of replicas. That highest use follows from the specs. So a quota is checked only when
//! a spec is written, and the leader never has to refuse a task.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::STACK_LABEL;
use skep_model::admin::quota::{Quota, QuotaStatus};
use skep_model::deploys::automation::cron::Cron;
use skep_model::deploys::automation::scale::Scale;
use skep_model::deploys::stack::{Origin, Revision};
use skep_model::deploys::validate;
use skep_model::monitoring::overview::{QuotaAmounts, QuotaRow};
use skep_model::resource::Resource;
use skep_model::services::service::{Mode, ServiceSpec};
use skep_model::services::task::Resources;
use skep_model::size::format_bytes;
use skep_store::{Change, View};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::operator::Verdict;
use crate::request::Request;

/// A stack's specs, by name.
type Specs<'a> = BTreeMap<&'a str, &'a ServiceSpec>;

#[derive(Clone, Copy)]
enum Measure {
    Cpu,
    Memory,
    Replicas,
}

/// The most that some services may use.
#[derive(Clone, Copy, Default)]
struct Demand {
    /// The sum over the tasks that have a limit.
    amount: u64,
    unlimited_tasks: u64,
}

pub(crate) fn set(request: &Request<'_>, stack: &str, quota: Quota) -> Result<Admitted> {
    validate::name(stack).map_err(|invalid| Denied::BadRequest(format!("stack {stack:?}: {}", invalid.0)))?;
    if quota == Quota::default() {
        return Err(Denied::BadRequest("a quota needs a limit of CPUs, memory or replicas".to_owned()));
    }
    Ok(request.admit(vec![request.view.put(Resource::new(stack, quota))]))
}

pub fn quota_rows(view: &View) -> Vec<QuotaRow> {
    let rows = view.all::<Quota>().map(|stored| {
        let Quota { nano_cpus, memory_bytes, replicas } = *stored.spec;
        let limits = QuotaAmounts { nano_cpus, memory_bytes, replicas };
        let demands = Measure::ALL.map(|measure| measure.of(view, &live(view, stored.name)));
        let [nano_cpus, memory_bytes, replicas] =
            demands.map(|demand| (demand.unlimited_tasks == 0).then_some(demand.amount));
        QuotaRow { stack: stored.name.to_owned(), limits, used: QuotaAmounts { nano_cpus, memory_bytes, replicas } }
    });
    rows.collect()
}

/// Checks the services and revisions in an operator's batch, whichever intent has made it.
pub(crate) fn enforce(request: &Request<'_>, mut admitted: Admitted) -> Result<Admitted> {
    let view = request.view;
    if !matches!(request.operator(), Ok(Some(_))) {
        return Ok(admitted);
    }
    let mut stacks = BTreeSet::new();
    let mut written = Vec::new();
    for change in &admitted.batch.changes {
        let (spec, revision) = match change {
            Change::CreateService(service) => (Some(&service.spec), None),
            Change::SetServiceSpec { spec, .. } => (Some(&**spec), None),
            Change::RollbackService { service_id, .. } => {
                (view.service(service_id).and_then(|service| service.previous_spec.as_deref()), None)
            }
            Change::Put(resource) => (None, resource.of_kind::<Revision>().map(|stored| stored.spec)),
            _ => (None, None),
        };
        if let Some(spec) = spec {
            // A template service changes all its users in one batch.
            written.push(spec);
            may_write_all(view, &written).map_err(Denied::Forbidden)?;
            stacks.extend(spec.labels.get(STACK_LABEL).cloned());
        }
        if let Some(revision) = revision.filter(|revision| revision.origin != Origin::Found) {
            may_deploy(view, revision).map_err(Denied::Forbidden)?;
            stacks.insert(revision.stack.clone());
        }
    }
    for quota in stacks.iter().filter_map(|stack| view.get::<Quota>(stack)) {
        let status = QuotaStatus { admissions: quota.status.admissions.wrapping_add(1) };
        admitted.batch.changes.push(view.put(quota.with_status(status)));
    }
    Ok(admitted)
}

fn live<'a>(view: &'a View, stack: &'a str) -> Specs<'a> {
    view.services_and_runs_of(stack).map(|service| (service.spec.name.as_str(), &service.spec)).collect()
}

pub(in crate::kinds) fn may_write(view: &View, spec: &ServiceSpec) -> Verdict {
    may_write_all(view, &[spec])
}

/// Checks the stack of the last spec.
fn may_write_all(view: &View, specs: &[&ServiceSpec]) -> Verdict {
    let Some(stack) = specs.last().and_then(|spec| spec.labels.get(STACK_LABEL)) else { return Ok(()) };
    let before = live(view, stack);
    let mut after = before.clone();
    for spec in specs.iter().filter(|spec| spec.labels.get(STACK_LABEL) == Some(stack)) {
        after.insert(&spec.name, spec);
    }
    check(view, stack, &before, &after)
}

fn may_deploy(view: &View, revision: &Revision) -> Verdict {
    let stack = &revision.stack;
    let before = live(view, stack);
    let mut after =
        Specs::from_iter(revision.content.services.iter().map(|(name, entry)| (name.as_str(), &entry.spec)));
    let runs = view.services_and_runs_of(stack).filter(|service| view.one_off_run(&service.id).is_some());
    after.extend(runs.map(|run| (run.spec.name.as_str(), &run.spec)));
    check(view, stack, &before, &after)?;
    // An interrupted deploy leaves old services beside new ones. So above its quota, no service of a stack may grow.
    let is_above = check(view, stack, &Specs::new(), &before).is_err();
    after.values().filter(|_| is_above).try_for_each(|spec| may_write(view, spec))
}

/// A stack that is above its quota may stay there or shrink, so that a lowered quota blocks no release.
fn check(view: &View, stack: &str, before: &Specs<'_>, after: &Specs<'_>) -> Verdict {
    let stored = view.get::<Quota>(stack).or_else(|| view.get(view.production_of(stack)));
    let Some(quota) = stored.map(|stored| stored.spec) else { return Ok(()) };
    for (measure, limit) in Measure::ALL.into_iter().zip([quota.nano_cpus, quota.memory_bytes, quota.replicas]) {
        let Some(limit) = limit else { continue };
        let [old, new] = [before, after].map(|specs| measure.of(view, specs));
        let has_quota = format!("the stack {stack} has a quota of {}", measure.words(limit));
        if new.unlimited_tasks > old.unlimited_tasks {
            return Err(format!("{has_quota}, so each service needs such a limit in deploy.resources.limits"));
        }
        if new.amount > limit.max(old.amount) {
            return Err(format!("{has_quota}, and its services could use {}", measure.words(new.amount)));
        }
    }
    Ok(())
}

impl Measure {
    const ALL: [Self; 3] = [Self::Cpu, Self::Memory, Self::Replicas];

    fn of(self, view: &View, specs: &Specs<'_>) -> Demand {
        let mut demand = Demand::default();
        for spec in specs.values() {
            let tasks = most_tasks(view, spec);
            let counted_containers = if matches!(self, Self::Replicas) { 1 } else { usize::MAX };
            for resources in spec.task.requirements().take(counted_containers) {
                let resources = resources.cloned().unwrap_or_default();
                let [limit, reserved] =
                    [resources.limits, resources.reservations].map(|given| self.of_task(given.unwrap_or_default()));
                demand.amount = demand.amount.saturating_add(limit.max(reserved).saturating_mul(tasks));
                demand.unlimited_tasks = demand.unlimited_tasks.saturating_add(if limit == 0 { tasks } else { 0 });
            }
        }
        demand
    }

    fn of_task(self, resources: Resources) -> u64 {
        match self {
            Self::Cpu => resources.nano_cpus.unsigned_abs(),
            Self::Memory => resources.memory_bytes.unsigned_abs(),
            Self::Replicas => 1,
        }
    }

    fn words(self, amount: u64) -> String {
        match self {
            Self::Cpu => format!("{} CPUs", amount as f64 / 1e9),
            Self::Memory => format!("{} of memory", format_bytes(amount)),
            Self::Replicas => format!("{amount} replicas"),
        }
    }
}

fn most_tasks(view: &View, spec: &ServiceSpec) -> u64 {
    match view.policy::<Cron>(spec).map_or(spec.mode, |cron| cron.job_mode(spec.mode)) {
        Mode::Replicated { replicas } => view.policy::<Scale>(spec).map_or(replicas, |scale| scale.max),
        Mode::ReplicatedJob { max_concurrent, total_completions } => max_concurrent.min(total_completions),
        Mode::Global | Mode::GlobalJob => view.nodes_len() as u64,
    }
}
