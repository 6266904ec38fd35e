//! Checks a service's automation labels (schedules, autoscaling, canaries and so on), and admits manual requests such
//! as running a scheduled job now.

use skep_model::Timestamp;
use skep_model::admin::settings::{OTHER_TOOLS, Settings};
use skep_model::data::backup::EXCLUDE_LABEL;
use skep_model::data::backup::policy::asks_for_dump;
use skep_model::deploys::automation::canary::{self, TrialVerdict};
use skep_model::deploys::automation::cron::{Cron, Timetable};
use skep_model::deploys::automation::placement::PlacementRules;
use skep_model::deploys::automation::scale::{self, Scale};
use skep_model::deploys::automation::{Feature, is_asked_for, other_tools};
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_routes::rule::Rule;
use skep_routes::selection::may_have_routes;
use skep_store::{Change, Format, ObjectKey, View};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

/// The state format without which a manager would ignore a label on the service's backups.
pub(in crate::kinds) fn format_for_backups(spec: &ServiceSpec) -> Option<Format> {
    let for_exclusions = spec.labels.contains_key(EXCLUDE_LABEL).then_some(Format::FIFTH);
    for_exclusions.or(asks_for_dump(spec).then_some(Format::FOURTH))
}

/// Checks what `validate` cannot know: routes, and whether other tools' labels count.
pub(in crate::kinds) fn check(view: &View, spec: &ServiceSpec) -> Result<()> {
    if view.replaces_other_tools() {
        other_tools::translate(spec)?;
    }
    let scale = view.policy::<Scale>(spec).filter(Scale::needs_proxy);
    if let Some(rule) = scale.as_ref().and_then(|scale| scale.ignore.as_ref()) {
        let form = "must be a rule such as Path(`/health`)";
        Rule::for_requests(rule)
            .map_err(|error| Denied::Invalid(format!("label {}: {form}: {error}", scale::IGNORE_LABEL)))?;
    }
    let counted_for = scale.map(|_| scale::LABEL).or(spec.labels.contains_key(canary::LABEL).then_some(canary::LABEL));
    match counted_for.filter(|_| !may_have_routes(spec)) {
        None => Ok(()),
        Some(label) => Err(Denied::Invalid(format!(
            "label {label}: it needs the service's requests to pass the proxy; add skep.http or skep.east-west"
        ))),
    }
}

/// Has a batch that switches automation on refused while a host runs a release that would ignore it.
pub(crate) fn needing_its_format(view: &View, mut admitted: Admitted) -> Admitted {
    let switches_on = |change: &Change| match change {
        Change::CreateService(service) => is_asked_for(&service.spec.labels),
        Change::SetServiceSpec { spec, .. } => is_asked_for(&spec.labels),
        Change::Put(resource) => {
            resource.of_kind::<Settings>().is_some_and(|settings| settings.spec.is_on(OTHER_TOOLS))
        }
        _ => false,
    };
    if view.needs().workers < Format::RESOURCES && admitted.batch.changes.iter().any(switches_on) {
        admitted.batch = admitted.batch.needing_on_workers(Format::RESOURCES);
    }
    let for_backups = admitted.batch.changes.iter().filter_map(|change| match change {
        Change::CreateService(service) => format_for_backups(&service.spec),
        Change::SetServiceSpec { spec, .. } => format_for_backups(spec),
        _ => None,
    });
    if let Some(format) = for_backups.max() {
        admitted.batch = admitted.batch.needing(format);
    }
    let scales_by_memory = |change: &Change| match change {
        Change::CreateService(service) => service.spec.labels.contains_key(scale::MEMORY_LABEL),
        Change::SetServiceSpec { spec, .. } => spec.labels.contains_key(scale::MEMORY_LABEL),
        _ => false,
    };
    if admitted.batch.changes.iter().any(scales_by_memory) {
        admitted.batch = admitted.batch.needing_on_workers(Format::THIRD);
    }
    admitted
}

/// The docker CLI sends back the mode that it was shown, which is [`View::awaited_mode`]. That changes no spec.
pub(in crate::kinds) fn keep_mode(view: &View, spec: &mut ServiceSpec, present: &Service) {
    let is_automated = view.is_scheduled(spec) || view.policy::<Scale>(spec).is_some();
    if spec.mode == view.awaited_mode(present) && (is_automated || spec.mode.is_job()) {
        spec.mode = present.spec.mode;
    }
}

/// Returns a sentence with the first runs of a schedule that is new, so that its user can check it.
pub fn next_runs(view: &View, spec: &ServiceSpec, now: Timestamp) -> Option<String> {
    let schedule_of = |spec| view.policy::<Cron>(spec)?.schedule;
    let schedule = schedule_of(spec)?;
    let present = view.service_named(&spec.name).and_then(|service| schedule_of(&service.spec));
    let is_new = present.as_ref() != Some(&schedule);
    is_new.then(|| format!("{} runs next at {}.", spec.name, schedule.upcoming(now).join(", ")))
}

/// Returns warnings about labels that may not do what their user expects.
pub(in crate::kinds) fn pitfalls(view: &View, spec: &ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    let present = view.find_service(&spec.name).ok().map(|service| &service.spec);
    if view.is_scheduled(spec) && matches!(spec.mode, Mode::Global | Mode::GlobalJob) {
        warnings.push("it has no task until its run is due, so give the docker CLI --detach".to_owned());
    }
    let is_scaled = |spec| view.policy::<Scale>(spec).is_some();
    if is_scaled(spec) && present.is_some_and(|present| is_scaled(present) && present.mode != spec.mode) {
        warnings.push(format!("the replicas count only without the label {}; change its bounds instead", scale::LABEL));
    }
    if let Some(target) = view.policy::<Scale>(spec).and_then(|scale| scale.cpu) {
        let cores = view.nodes().map(|node| node.description.nano_cpus).max().unwrap_or(0) as f64 / 1e9;
        if cores > 0.0 && target > cores {
            warnings.push(format!(
                "{} counts cores, and no node has {target}, so it never adds a task: for {target}% write {}",
                scale::CPU_LABEL,
                target / 100.0
            ));
        }
    }
    let reserved = spec.task.reserved();
    let has_priority = view.policy::<PlacementRules>(spec).is_some_and(|rules| rules.priority != 0);
    if has_priority && reserved.nano_cpus == 0 && reserved.memory_bytes == 0 {
        warnings
            .push("skep.priority causes no eviction, because the service reserves neither CPU nor memory".to_owned());
    }
    if let Some(Ok(translation)) = view.replaces_other_tools().then(|| other_tools::translate(spec)) {
        warnings.extend(
            translation.unused_in_words().map(|unused| format!("skep does not carry out these labels: {unused}")),
        );
    }
    warnings
}

/// The reply's id is the lowest number that the run can get.
pub(crate) fn run_now(request: &Request<'_>, reference: &str) -> Result<Admitted> {
    let view = request.view;
    let service = view.find_service(reference)?;
    let name = &service.spec.name;
    request.authorize(|operator| operator.owns(&service.spec.labels))?;
    if !view.is_scheduled(&service.spec) {
        let has_commands = view.automation(&service.id).is_some_and(|record| record.commands.is_some());
        return Err(Denied::BadRequest(if has_commands {
            format!("the service {name} only has Ofelia's commands: run one now with `docker exec`")
        } else {
            format!("the service {name} has no schedule: give it the label skep.cron")
        }));
    }
    if view.is_stopped(&service.id) {
        return Err(Denied::BadRequest(format!(
            "the service {name} is stopped: use `skep start` first, or `skep run`"
        )));
    }
    let number = view.timetable(&service.id).map_or(1, Timetable::next_number);
    let change = view.edit_automation(service, |record| record.timetable.get_or_insert_default().is_requested = true);
    let admitted = request.admit_as("service.run", name, vec![change]).creating(&number);
    Ok(request.owning([ObjectKey::Service(service.id.clone())], admitted))
}

pub(crate) fn promote(request: &Request<'_>, reference: &str) -> Result<Admitted> {
    let view = request.view;
    let service = view.find_service(reference)?;
    let name = &service.spec.name;
    request.authorize(|operator| operator.owns(&service.spec.labels))?;
    let Some(trial) = view.holding_trial(service).filter(|trial| trial.verdict.is_none()) else {
        return Err(Denied::BadRequest(format!(
            "the service {name} has no canary on trial; see `skep automation history {name}`"
        )));
    };
    let change = view.edit_automation(service, |record| {
        record.trial.get_or_insert_default().verdict = Some(TrialVerdict::Passed);
        record.note(
            Feature::Canary,
            request.facts.now,
            &format!("A user promoted the canary, which had {}.", trial.counts),
        );
    });
    Ok(request
        .owning([ObjectKey::Service(service.id.clone())], request.admit_as("service.promote", name, vec![change])))
}
