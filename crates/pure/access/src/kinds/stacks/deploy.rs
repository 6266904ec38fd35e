//! Admits a deploy: turns the stack that the Compose files describe into a new *revision*, which is a stored version of
//! the specs of all the stack's services.

use std::collections::BTreeMap;

use skep_model::containers::secret::VersionOrigin;
use skep_model::containers::shipped::{Archive, Shipped};
use skep_model::data::backup::policy::asks_for_dump;
use skep_model::data::volume::{Home, HostVolumes, MAX_REPORTED, Volume};
use skep_model::deploys::stack::plan::DataPlan;
use skep_model::deploys::stack::request::{ArchiveRequest, ServiceRequest, StackRequest};
use skep_model::deploys::stack::{Content, MAX_SERVICES, StackService};
use skep_model::services::extras::volumes;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{ConfigReference, SecretReference};
use skep_model::{Labels, NodeId, STACK_LABEL};
use skep_store::{Change, Format, View};

use super::images::Pins;
use super::present::{Present, may_change_stack, replicas};
use super::reruns::{self, Jobs};
use super::revisions::{self, Draft};
use super::uploads::{Uploads, look_for_local_networks};
use super::{
    chores, clashes, data, kept_labels, major_versions, members, order, previews, selection, specs, steps, variables,
};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::intent::{BlobKind, Deployment};
use crate::kinds::workloads::services::pitfalls;
use crate::kinds::workloads::stored_blob::{BlobId, NewBlob, StoredBlob};
use crate::request::Request;

/// Limit of the networks, secrets, configs and mounted files of one stack, together.
const MAX_OBJECTS: usize = 2000;

/// The versions that have the content of the stack's files, by the names in the request.
#[derive(Default)]
struct Versions<'a> {
    secrets: BTreeMap<&'a str, BlobId>,
    configs: BTreeMap<&'a str, BlobId>,
    shipped: BTreeMap<&'a str, BlobId>,
}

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
    let Assembled { mut content, mut effects, pins, mut steps, mut warnings } =
        assemble(request, &present, deployment, requested)?;
    if let Some(run) = &deployment.run {
        check_external_volumes(request.view, requested)?;
        pins.require_all()?;
        return super::undeployed_run::create(request, requested, run, &content, steps);
    }
    let changes_variables = deployment.with_old_variables.is_some();
    let chosen = match &deployment.with_old_variables {
        Some(old) => {
            let old = assemble(request, &present, deployment, old)?.content;
            variables::limit(&present, &old, &mut content, &mut warnings)?
        }
        None => selection::limit(&present, deployment, &mut content)?,
    };
    if changes_variables || !deployment.services.is_empty() {
        let mounts = || content.services.values().flat_map(|entry| entry.spec.task.mounts());
        effects.imports.retain(|import| mounts().any(|mount| mount.source == import.volume));
    }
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
    reruns::decide(&present, &mut content, if changes_variables { Jobs::Keep } else { Jobs::Run });
    content.services.extend(left_out);

    let written = content.services.iter().filter(|(name, entry)| present.live_spec(name) != Some(&entry.spec));
    for (name, entry) in written {
        warnings.extend(pitfalls(request, &entry.spec).iter().map(|warning| format!("{name}: {warning}")));
    }
    for (name, entry) in &content.services {
        if let (Some(0), Some(declared @ 1..)) = (super::present::replicas(&entry.spec), entry.declared_replicas) {
            warnings.push(format!("{name} stays at 0 replicas: `docker service scale {name}={declared}` starts it"));
        }
    }
    warnings.extend(super::rotation::undone_by(&present, &content));
    let is_released = |name: &str| !changes_variables && chosen.contains(name);
    let has_dump = content.services.values().any(|entry| asks_for_dump(&entry.spec));
    let on_workers = if variables::has_secret_ones(&content) { Format::THIRD } else { Format::RESOURCES };
    let is_wanted = !deployment.is_followed || revisions::unchanged(&present, &present.base(), &content).is_none();
    let draft = Draft {
        tries: deployment.tries,
        starts: revisions::stopped_among(&present, |name| is_wanted && is_released(name), &mut warnings),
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
    effects.is_tried = last.admitted.revisions().any(|revision| revision.is_tried);
    warnings.append(&mut last.admitted.reply.warnings);
    steps.push(last);
    let admitted = steps::first_batch(request, steps).warning(warnings).with_data(effects);
    let batch = admitted.batch.needing_on_workers(on_workers);
    Ok(Admitted { batch: if has_dump { batch.needing(Format::FOURTH) } else { batch }, ..admitted })
}

/// All services of a request, with the uploads that they need.
struct Assembled<'a> {
    content: Content,
    effects: DataPlan,
    pins: Pins<'a>,
    steps: Vec<steps::Step>,
    warnings: Vec<String>,
}

fn assemble<'a>(
    request: &Request<'a>,
    present: &Present<'_>,
    deployment: &'a Deployment,
    requested: &StackRequest,
) -> Result<Assembled<'a>> {
    let attached = requested.services.values().flat_map(|service| service.spec.networks());
    let own = requested.networks.iter().map(|network| &network.name);
    look_for_local_networks(request, &mut own.chain(attached.map(|attachment| &attachment.target)))?;

    let mut uploads = Uploads::new(request, present);
    if requested.source.variables != deployment.requested.source.variables {
        uploads.use_other_ids();
    }
    let mut content = Content::default();
    for network in &requested.networks {
        let uploaded = uploads.network(network, &deployment.default_network_options);
        content.networks.extend([uploaded.map_err(|denied| denied.about("network", &network.name))?]);
    }
    let versions = upload_blobs(&mut uploads, requested)?;
    let after = uploads.view_after()?;
    let on_uploaded = Request { view: &after, ..*request };

    let base = present.base();
    let mut pins = Pins::new(deployment, request.view, request.facts);
    for (name, service) in members::sources_first(requested) {
        let contents = [&*base].into_iter().chain(present.good.map(|good| &good.content));
        let earlier = Vec::from_iter(contents.filter_map(|content| members::earlier_entry(content, name, service)));
        let earlier = Vec::from_iter(earlier.iter().map(AsRef::as_ref));
        let entry = pins.pin(service, &earlier).and_then(|pin| {
            let mut spec = with_blobs(&after, &versions, service)?;
            spec.name.clone_from(name);
            spec.labels.insert(STACK_LABEL.to_owned(), requested.name.clone());
            spec.task.container.image = pin.image;
            spec.task.container.pull_auth = pin.credentials;
            pins.pin_mounts(service, &earlier, &mut spec.task.container)?;
            pins.fit_architectures(service, &earlier, &mut spec.task)?;
            members::inherit_volumes(&mut spec, service, &content);
            major_versions::keep_folder(request.facts, &earlier, &mut spec.task.container);
            volumes::add_of_image(&mut spec, &requested.name, &pin.volumes);
            let declared_replicas = replicas(&spec);
            Ok(StackService {
                spec,
                gates: service.gates.clone(),
                declared_image: pin.declared,
                declared_replicas,
                has_no_restart: service.has_no_restart,
                declared_labels: BTreeMap::new(),
            })
        });
        content.services.insert(name.clone(), entry.map_err(|denied| denied.about("service", name))?);
    }
    members::join(requested, &mut content)?;
    let effects = data::check_files(request, present, deployment, &mut content)?;
    let scaled = selection::scale(deployment, &mut content)?;
    order::choose(requested, &mut content);
    for (name, entry) in &mut content.services {
        uploads.warnings.extend(base.services.get(name).into_iter().flat_map(|old| kept_labels::keep(old, entry)));
        let admitted =
            specs::admit(&on_uploaded, present, base.services.get(name).filter(|_| !scaled.contains(name)), entry);
        admitted.map_err(|denied| denied.about("service", name))?;
        if let Some(service) = requested.services.get(name) {
            order::fit_reservations(request.view, service, &mut entry.spec);
        }
        // The mark alone makes no revision of a stack that an earlier release has deployed.
        let is_unmarked = base.services.get(name).is_some_and(|old| !old.has_no_restart && old.spec == entry.spec);
        entry.has_no_restart &= request.view.format() >= Format::THIRD && !is_unmarked;
    }
    Ok(Assembled { content, effects, pins, steps: uploads.steps, warnings: uploads.warnings })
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

fn upload_blobs<'a>(uploads: &mut Uploads<'_>, requested: &'a StackRequest) -> Result<Versions<'a>> {
    let mut versions = Versions::default();
    let tables = [
        (BlobKind::Secret, &requested.secrets, &mut versions.secrets),
        (BlobKind::Config, &requested.configs, &mut versions.configs),
    ];
    for (kind, blobs, ids) in tables {
        for (name, blob) in blobs {
            let templating = blob.templating.as_deref();
            let new = NewBlob {
                kind,
                name,
                labels: &blob.labels,
                data: &blob.data,
                templating,
                origin: VersionOrigin::Revision,
            };
            ids.insert(name.as_str(), uploads.blob(&new).map_err(|denied| denied.about(kind.noun(), name))?);
        }
    }
    for files in requested.services.values().flat_map(|service| &service.files) {
        let name = files.name.as_str();
        if let ArchiveRequest::Bytes(data) = &files.archive
            && !versions.shipped.contains_key(name)
        {
            let labels = &Labels::new();
            let new = NewBlob {
                kind: BlobKind::Config,
                name,
                labels,
                data,
                templating: None,
                origin: VersionOrigin::Shipped,
            };
            versions.shipped.insert(name, uploads.blob(&new).map_err(|denied| denied.about("config", name))?);
        }
    }
    Ok(versions)
}

/// Returns the requested spec with its secrets, configs and shipped files. `view` has the uploads.
fn with_blobs(view: &View, versions: &Versions<'_>, requested: &ServiceRequest) -> Result<ServiceSpec> {
    let mut spec = requested.spec.clone();
    let container = &mut spec.task.container;
    let secrets = requested.secrets.iter().map(|used| (BlobKind::Secret, &versions.secrets, used));
    let configs = requested.configs.iter().map(|used| (BlobKind::Config, &versions.configs, used));
    for (kind, own, (name, file)) in secrets.chain(configs) {
        let blob = match own.get(name.as_str()) {
            Some(id) => StoredBlob::find(view, kind, id.as_str())?,
            None => external(view, kind, name)?,
        };
        let name =
            if blob.plain_name.eq_ignore_ascii_case(name) { blob.plain_name.to_owned() } else { blob.numbered_name() };
        let file = file.clone();
        match blob.id {
            BlobId::Secret(secret_id) => container.secrets.push(SecretReference { secret_id, secret_name: name, file }),
            BlobId::Config(config_id) => container.configs.push(ConfigReference { config_id, config_name: name, file }),
        }
    }
    for files in &requested.files {
        let archive = match (&files.archive, versions.shipped.get(files.name.as_str())) {
            (ArchiveRequest::Layer(id), _) => Archive::Image(id.clone()),
            (ArchiveRequest::Bytes(_), id) => {
                let config = view.find_config(id.map_or(&files.name, |id| id.as_str()))?;
                Archive::Config { id: config.id.clone(), name: config.plain_name().to_owned() }
            }
        };
        container.shipped.push(Shipped {
            archive,
            target: files.target.clone(),
            is_seed: files.is_seed,
            rules: files.rules.clone(),
        });
    }
    Ok(spec)
}

/// Finds a secret or config by its name, and never by the beginning of an id.
fn external<'a>(view: &'a View, kind: BlobKind, name: &str) -> Result<StoredBlob<'a>> {
    let is_named = |blob: &StoredBlob<'_>| blob.plain_name.eq_ignore_ascii_case(name) || blob.numbered_name() == name;
    StoredBlob::find(view, kind, name).ok().filter(is_named).ok_or_else(|| {
        let noun = kind.noun();
        Denied::BadRequest(format!(
            "the external {noun} {name} does not exist: run `skep {noun} set {name} FILE` first"
        ))
    })
}
