//! Admits a deploy: turns the stack that the Compose files describe into a new *revision*, which is a stored version of
//! the specs of all the stack's services.

use skep_model::NodeId;
use skep_model::data::backup::policy::asks_for_dump;
use skep_model::data::volume::{Home, HostVolumes, MAX_REPORTED, Volume};
use skep_model::deploys::stack::plan::DataPlan;
use skep_model::deploys::stack::request::StackRequest;
use skep_model::deploys::stack::{Content, DataStep, MAX_SERVICES};
use skep_store::{Batch, Change, Format, View};

use super::images::Pins;
use super::present::{Present, may_change_stack};
use super::reruns::{self, Jobs};
use super::revisions::{self, Draft};
use super::uploads::Uploads;
use super::{
    assembly, chores, clashes, commits, data, kept_labels, keys, major_versions, order, previews, private_ports,
    projects, selection, specs, steps, stopped, variables,
};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::intent::Deployment;
use crate::kinds::workloads::automation::format_for_backups;
use crate::kinds::workloads::services::pitfalls;
use crate::request::Request;

/// Limit of the networks, secrets, configs and mounted files of one stack, together.
const MAX_OBJECTS: usize = 2000;

pub(crate) fn deploy(request: &Request<'_>, deployment: &Deployment) -> Result<Admitted> {
    let view = request.view;
    let Some(preview) = view.as_preview(&deployment.requested.name) else {
        return admit(request, deployment, Vec::new());
    };
    may_change_stack(view, request.caller, preview.stack)?;
    let creation = previews::records::creation(view, preview)?;
    let mut adapted = deployment.clone();
    let mut warnings = Vec::new();
    for requested in adapted.with_old_variables.iter_mut().chain([&mut adapted.requested]) {
        warnings = previews::services::adapt(view, preview, requested)?;
    }
    Ok(admit(request, &adapted, creation)?.warning(warnings))
}

/// `beside` has changes for the batch with the revision.
fn admit(request: &Request<'_>, deployment: &Deployment, beside: Vec<Change>) -> Result<Admitted> {
    let requested = &deployment.requested;
    let present = Present::open(request, &requested.name, &deployment.basis)?;
    check_limits(requested)?;
    variables::check_are_current(request.view, deployment)?;
    let Assembled { mut content, mut effects, pins, mut steps, mut warnings, uploaded } =
        assemble(request, &present, deployment, requested)?;
    if let Some(run) = &deployment.run {
        check_external_volumes(request.view, requested)?;
        pins.require_all()?;
        return super::undeployed_run::create(request, requested, run, &content, steps);
    }
    commits::check(request, deployment, &mut effects, &mut warnings)?;
    let changes_variables = deployment.with_old_variables.is_some();
    let retried = request.view.failed_first_deploy(present.name).filter(|_| changes_variables);
    let chosen = match (&deployment.with_old_variables, retried) {
        (Some(_), Some(failed)) => variables::limit_to_failed(failed, &mut content),
        (Some(old), None) => {
            let old = assemble(request, &present, deployment, old)?.content;
            let on_uploaded = Request { view: &uploaded, ..*request };
            variables::limit(&on_uploaded, &present, &old, &mut content, &mut warnings)?
        }
        (None, _) => selection::limit(&present, deployment, &mut content)?,
    };
    let given_up = keys::check_deploy(&present, deployment, &content)?;
    if changes_variables || !deployment.services.is_empty() {
        let mounts = || content.services.values().flat_map(|entry| entry.spec.task.mounts());
        effects.imports.retain(|import| mounts().any(|mount| mount.source == import.volume));
    }
    if !changes_variables {
        private_ports::check(&present, &content, &chosen)?;
    }
    private_ports::leave_out_purposes(&present, &mut content);
    clashes::check(request, &present, &content)?;
    super::writers::check(request.view, &present, &content)?;
    let mut scheduled = content.services.iter().filter(|(_, entry)| request.view.is_scheduled(&entry.spec));
    if let Some((name, _)) = scheduled.find(|(name, _)| content.is_migration(name)) {
        return Err(Denied::BadRequest(format!(
            "{name} has a schedule, so a deploy does not run it, and no service can wait for its completion"
        )));
    }
    check_external_volumes(request.view, requested)?;
    pins.require_all()?;
    let data_step = match request.view.as_preview(&requested.name) {
        Some(preview) => previews::backup::first_data(request.view, preview, requested, &content, &mut effects),
        None => major_versions::plan(request, &present, &content, deployment.consent.is_confirmed, &mut effects)?
            .unwrap_or_else(|| revisions::backup_unless(request.view, deployment.consent.no_backup)),
    };
    selection::recreate(deployment, &mut content)?;
    let left_out = content.services.iter().filter(|(name, _)| !chosen.contains(*name));
    let left_out = Vec::from_iter(left_out.map(|(name, entry)| (name.clone(), entry.clone())));
    reruns::decide(&present, &mut content, if changes_variables && retried.is_none() { Jobs::Keep } else { Jobs::Run });
    content.services.extend(left_out);

    if data_step == DataStep::BackUp {
        warnings.extend(super::local_snapshots::warn_if_no_way_back(&present, &content));
    }
    let written = content.services.iter().filter(|(name, entry)| present.live_spec(name) != Some(&entry.spec));
    for (name, entry) in written {
        warnings.extend(pitfalls(request, &entry.spec).iter().map(|warning| format!("{name}: {warning}")));
    }
    for (name, entry) in &content.services {
        if let (Some(0), Some(declared @ 1..)) = (super::present::replicas(&entry.spec), entry.declared_replicas) {
            warnings.push(format!("{name} stays at 0 replicas: `docker service scale {name}={declared}` starts it"));
        }
    }
    let is_released = |name: &str| !changes_variables && chosen.contains(name);
    let for_backups = content.services.values().filter_map(|entry| format_for_backups(&entry.spec)).max();
    let on_workers = if variables::has_secret_ones(&content) { Format::THIRD } else { Format::RESOURCES };
    let starts = match deployment.is_followed {
        true => stopped::started_by_commit(&present, &content)?,
        false => stopped::started_by_person(&present, is_released, &mut warnings),
    };
    let draft = Draft {
        tries: deployment.tries,
        starts,
        origin: deployment.origin.clone(),
        author: &deployment.author,
        content,
        source: &requested.source,
        takes_back_writers: deployment.takes_back_writers,
        data_step,
    };
    let mut last = revisions::propose(request, &present, &present.base(), draft)?;
    last.admitted
        .batch
        .changes
        .extend(chores::edit_pulled(&present, |pulled| pulled.retain(|name| !is_released(name))));
    last.admitted.batch.changes.extend(beside);
    last.admitted.batch.changes.extend(projects::remember(request.view, requested));
    effects.is_tried = last.admitted.revisions().any(|revision| revision.is_tried);
    warnings.append(&mut last.admitted.reply.warnings);
    steps.push(last);
    let mut admitted = steps::first_batch(request, steps).warning(warnings).with_data(effects);
    admitted.reply.given_up = given_up;
    let batch = admitted.batch.needing_on_workers(on_workers);
    Ok(Admitted { batch: for_backups.into_iter().fold(batch, Batch::needing), ..admitted })
}

/// All services of a request, with the uploads that they need.
struct Assembled<'a> {
    content: Content,
    effects: DataPlan,
    pins: Pins<'a>,
    steps: Vec<steps::Step>,
    warnings: Vec<String>,
    /// The state after the uploads.
    uploaded: View,
}

fn assemble<'a>(
    request: &Request<'a>,
    present: &Present<'_>,
    deployment: &'a Deployment,
    requested: &StackRequest,
) -> Result<Assembled<'a>> {
    let base = present.base();
    let earlier = Vec::from_iter([&*base].into_iter().chain(present.good.map(|good| &good.content)));
    let mut uploads = Uploads::new(request, present);
    let mut pins = Pins::new(deployment, request.view, request.facts);
    let mut content = assembly::content(request, deployment, requested, &earlier, &mut uploads, &mut pins)?;
    let uploaded = uploads.view_after()?;
    let on_uploaded = Request { view: &uploaded, ..*request };

    let mut effects = data::check_files(request, present, deployment, &mut content)?;
    effects.remarks.extend(requested.remarks.iter().chain(&uploads.remarks).cloned());
    effects
        .remarks
        .extend(requested.rebuilds.iter().map(|name| format!("{name} has new sources, so its image changes.")));
    effects.rebuilds.clone_from(&requested.rebuilds);
    let scaled = selection::scale(deployment, &mut content)?;
    order::choose(requested, &mut content);
    for (name, entry) in &mut content.services {
        uploads.warnings.extend(base.services.get(name).into_iter().flat_map(|old| kept_labels::keep(old, entry)));
    }
    effects.remarks.extend(private_ports::close(present, &mut content));
    for (name, entry) in &mut content.services {
        let admitted =
            specs::admit(&on_uploaded, present, base.services.get(name).filter(|_| !scaled.contains(name)), entry);
        if let Err(denied) = admitted {
            // Only the image may show that the service has a database to dump.
            if asks_for_dump(&entry.spec) && !matches!(denied, Denied::Forbidden(_)) {
                pins.require_all()?;
            }
            return Err(denied.about("service", name));
        }
        if let Some(service) = requested.services.get(name) {
            order::fit_reservations(request.view, service, &mut entry.spec);
        }
        // The mark alone makes no revision of a stack that an earlier release has deployed.
        let is_unmarked = base.services.get(name).is_some_and(|old| !old.has_no_restart && old.spec == entry.spec);
        entry.has_no_restart &= request.view.format() >= Format::THIRD && !is_unmarked;
    }
    Ok(Assembled { content, effects, pins, steps: uploads.steps, warnings: uploads.warnings, uploaded })
}

fn check_limits(requested: &StackRequest) -> Result<()> {
    let name = &requested.name;
    let services = requested.services.len();
    let files: usize = requested.services.values().map(|service| service.files.len()).sum();
    let objects = requested.networks.len() + requested.secrets.len() + requested.configs.len() + files;
    let problem = if services == 0 {
        format!("has no services; `skep down -p {name}` removes a stack")
    } else if services > MAX_SERVICES {
        format!("has {services} services, and may have {MAX_SERVICES}: split it")
    } else if objects > MAX_OBJECTS {
        format!("has {objects} networks, secrets, configs and mounted files, and may have {MAX_OBJECTS}: split it")
    } else {
        return Ok(());
    };
    Err(Denied::BadRequest(format!("the stack {name} {problem}")))
}

/// A mistyped name would start a database on an empty volume. A node whose report is missing or cut may have any.
fn check_external_volumes(view: &View, requested: &StackRequest) -> Result<()> {
    let may_have = |node: &NodeId, name: &str| {
        let volumes = view.get::<HostVolumes>(node.as_str()).map(|report| &report.spec.volumes);
        volumes.is_none_or(|volumes| volumes.len() >= MAX_REPORTED || volumes.contains_key(name))
    };
    // The record of a removed volume stays for as long as its data is set aside.
    let is_recorded = |name: &str| view.get::<Volume>(name).is_some_and(|volume| volume.status.home != Home::Unused);
    let may_exist = |name: &str| is_recorded(name) || view.nodes().any(|node| may_have(&node.id, name));
    let Some(name) = requested.external_volumes.iter().find(|name| !may_exist(name)) else { return Ok(()) };
    if view.all::<HostVolumes>().any(|report| report.spec.set_aside_of(name).next().is_some()) {
        return Err(Denied::BadRequest(format!(
            "the external volume {name} was removed: bring it back with `skep volume undo {name}`, or run `docker \
             volume create {name}` to start empty"
        )));
    }
    Err(Denied::BadRequest(format!(
        "no node has the external volume {name}: check its name, or run `docker volume create {name}` first"
    )))
}
