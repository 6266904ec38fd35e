//! Creates, updates and removes services.

use skep_model::admin::access::Account;
use skep_model::admin::settings::DASHBOARD_PORT;
use skep_model::containers::reference::Reference;
use skep_model::containers::shipped::Shipped;
use skep_model::data::volume::Volume;
use skep_model::data::volume::mounts::{REPLICAS_LABEL, SCOPE_LABEL, written_by_several};
use skep_model::deploys::validate;
use skep_model::error::RpcCode;
use skep_model::labels::{self, Object};
use skep_model::monitoring::verdict::SiteCheck;
use skep_model::networking::network::HOST_NETWORKS;
use skep_model::services::extras::carry_over;
use skep_model::services::service::{Protocol, Service, ServiceSpec};
use skep_model::services::task::ContainerSpec;
use skep_model::{ErrorKind, ServiceId};
use skep_store::{Change, LookupError, ObjectKey, View};

use super::{automation, pods, rollback_choice};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::{FactRequest, ImageLookup};
use crate::intent::RegistryAuthFrom;
use crate::kinds::cluster::networks;
use crate::kinds::recovery::backup_target;
use crate::kinds::sources::followed_images;
use crate::operator::{Operator, labelled_objects};
use crate::ports::reserved_port;
use crate::request::Request;

pub(crate) fn create(request: &Request<'_>, spec: &ServiceSpec, pin_image: bool) -> Result<Admitted> {
    let mut spec = spec.clone();
    name_host_networks(request, &mut spec)?;
    let asked_name = spec.name.clone();
    if spec.name.is_empty() {
        spec.name = skep_model::names::invent(request.facts.id);
    }
    request.authorize(|operator| operator.owns(&spec.labels))?;
    if let Some(preview) = request.view.preview_with(&spec) {
        return Err(Denied::BadRequest(format!(
            "the stack {} is a preview: use `skep deploy --preview {}`",
            preview.stack, preview.name
        )));
    }
    pods::compile(request.view, &mut spec, None)?;
    crate::kinds::sources::registries::add_login(request.view, &mut spec);
    request.authorize(|operator| {
        operator.confine_volumes(&mut spec, None);
        operator.may_run(&spec, None)?;
        operator.may_name(&asked_name)
    })?;

    check(request.view, &spec)?;
    resolve(request.view, &mut spec)?;
    let warning = if pin_image { pin(request, &mut spec)? } else { None };
    rollback_choice::record_chooser(request, &mut spec, None);
    let id = ServiceId::from_bits(request.facts.id);
    let mut pitfalls = pitfalls(request, &spec);
    // Docker's API has no place for news but the warnings.
    pitfalls.extend(automation::next_runs(request.view, &spec, request.facts.now));
    pitfalls.extend(followed_images::pin(request, &mut spec, None, false)?);
    let used = labelled_objects(&spec);
    let admitted = request.admit(vec![Change::CreateService(Box::new(Service::new(id.clone(), spec)))]);
    Ok(request.owning(used, admitted).creating(&id).warning(warning).warning(pitfalls))
}

pub(crate) fn update(
    request: &Request<'_>,
    reference: &str,
    version: u64,
    spec: &ServiceSpec,
    credentials: RegistryAuthFrom,
    pin_image: bool,
) -> Result<Admitted> {
    let service = request.view.find_service(reference)?;
    let present = &service.spec;
    request.authorize(|operator| operator.owns(&present.labels))?;
    if request.view.one_off_run(&service.id).is_some() {
        return Err(Denied::BadRequest(format!("{} is a one-off run, which can only be removed", present.name)));
    }
    let mut spec = spec.clone();
    name_host_networks(request, &mut spec)?;
    automation::keep_mode(request.view, &mut spec, service);
    carry_over(&mut spec, present, &|name| Some(request.view.find_network(name).ok()?.id.to_string()));
    pods::compile(request.view, &mut spec, Some(present))?;
    if spec.task.container.pull_auth.is_none()
        && !crate::kinds::sources::registries::replace_login(request.view, &mut spec, present)
    {
        inherit_credentials(request, &mut spec, service, credentials)?;
    }
    request.authorize(|operator| {
        operator.confine_volumes(&mut spec, Some(present));
        operator.may_run(&spec, Some(present))
    })?;
    check(request.view, &spec)?;
    if spec.name != present.name {
        return Err(unimplemented("renaming services is not supported"));
    }
    if std::mem::discriminant(&spec.mode) != std::mem::discriminant(&present.mode) {
        return Err(unimplemented("service mode change is not allowed"));
    }
    resolve(request.view, &mut spec)?;
    let is_forced = spec.task.force_update > present.task.force_update;
    // Only new tasks get an address on the ingress network, and a label alone replaces none.
    if spec.ingress_ports().next().is_none() && spec.is_on_ingress() && !present.is_on_ingress() {
        spec.task.force_update = spec.task.force_update.wrapping_add(1);
    }
    let warning = if pin_image { pin(request, &mut spec)? } else { None };
    rollback_choice::record_chooser(request, &mut spec, Some(present));
    let mut pitfalls = pitfalls(request, &spec);
    // Docker's API has no place for news but the warnings.
    pitfalls.extend(crate::protected_ports::close_in_update(request.view, &mut spec, present));
    pitfalls.extend(automation::next_runs(request.view, &spec, request.facts.now));
    pitfalls.extend(followed_images::pin(request, &mut spec, Some(present), is_forced)?);
    pitfalls.extend(crate::kinds::recovery::protections::warn_of_new_image(request.view, service, &spec));

    let is_overtaken = pods::is_overtaken_by_templates(service, version);
    if is_overtaken
        && *present == (ServiceSpec { version_before_templates: present.version_before_templates, ..spec.clone() })
    {
        // A second write would make the new pod the spec that a rollback returns to.
        return Ok(request.admit(Vec::new()));
    }
    let version = if is_overtaken { service.meta.version } else { version };
    let used = labelled_objects(&spec);
    let change = Change::SetServiceSpec { service_id: service.id.clone(), spec: Box::new(spec) };
    let admitted = request.admit_update(ObjectKey::Service(service.id.clone()), version, vec![change])?;
    Ok(request.owning(used, admitted).warning(warning).warning(pitfalls))
}

pub(crate) fn remove(request: &Request<'_>, reference: &str) -> Result<Admitted> {
    let service = request.view.find_service(reference)?;
    request.authorize(|operator| operator.owns(&service.spec.labels))?;
    let admitted = request.admit(vec![Change::RemoveService { service_id: service.id.clone() }]);
    Ok(request.owning([ObjectKey::Service(service.id.clone())], admitted))
}

/// Returns warnings about settings that are valid, but may not do what their user expects.
pub(in crate::kinds) fn pitfalls(request: &Request<'_>, spec: &ServiceSpec) -> Vec<String> {
    let view = request.view;
    let diverging = written_by_several(spec).map(|name| {
        let has_home = view.get::<Volume>(name).is_some_and(|volume| volume.status.home.node().is_some());
        if has_home && !spec.labels.contains_key(REPLICAS_LABEL) {
            return format!(
                "several replicas write to the volume {name}, which has a home, so a further one waits. Set the label \
                 {REPLICAS_LABEL}=together if they may share its files, or =apart for a copy on each node"
            );
        }
        format!(
            "several replicas write to the volume {name}, and each node has its own copy of it. Name it \
             {name}-{{{{.Task.Slot}}}} to give each replica a volume that follows it, or set the label \
             {SCOPE_LABEL}=node if a copy per node is meant"
        )
    });
    let mut warnings = labels::warnings(Object::Container, &spec.task.container.labels);
    warnings.extend(diverging);
    warnings.extend(crate::kinds::storage::two_copies::pitfalls(view, spec));
    warnings.extend(pods::pitfalls(view, spec));
    warnings.extend(automation::pitfalls(view, spec));
    warnings.extend(backup_target::warn_if_missing(view, spec));
    warnings.extend(crate::kinds::storage::backup_uploads::of_new_folders(view, spec));
    warnings.extend(crate::kinds::recovery::protections::warn_of_kept(view, spec));
    warnings.extend(warn_if_dashboard_gives_way(view, spec));
    warnings
}

/// The dashboard leaves its port to a service. That is 443 by default, which other proxies publish.
fn warn_if_dashboard_gives_way(view: &View, spec: &ServiceSpec) -> Option<String> {
    view.all::<Account>().next()?;
    let port = view.settings().number(DASHBOARD_PORT);
    let mut published = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    published.any(|published| published.protocol == Protocol::Tcp && published.published_port == port).then(|| {
        format!(
            "the dashboard is off while this service publishes port {port}. Move it with `skep settings set \
             dashboard.port=PORT`"
        )
    })
}

fn unimplemented(text: &str) -> Denied {
    Denied::Rpc { code: RpcCode::Unimplemented, text: text.to_owned(), kind: ErrorKind::NotImplemented }
}

/// Services can join the predefined networks of their hosts. A client names these by their id on this host, so this
/// puts in the name. Every other network of one host is refused (moby `populateNetworkID`).
pub(in crate::kinds) fn name_host_networks(request: &Request<'_>, spec: &mut ServiceSpec) -> Result<()> {
    for attachment in spec.task.networks.iter_mut().chain(&mut spec.networks) {
        if request.view.find_network(&attachment.target).is_ok() {
            continue;
        }
        match networks::local_name(request, &attachment.target)? {
            // The spec will be refused, so the others need no look.
            None if !HOST_NETWORKS.contains(&attachment.target.as_str()) => break,
            None => {}
            Some(name) if HOST_NETWORKS.contains(&name) => name.clone_into(&mut attachment.target),
            Some("none") => return Err(LookupError::NotFound { kind: "network", reference: "none".into() }.into()),
            Some(name) => {
                return Err(Denied::Forbidden(format!(
                    "The network {name} cannot be used with services. Only networks scoped to the swarm can be used, \
                     such as those created with the overlay driver."
                )));
            }
        }
    }
    Ok(())
}

fn inherit_credentials(
    request: &Request<'_>,
    spec: &mut ServiceSpec,
    service: &Service,
    from: RegistryAuthFrom,
) -> Result<()> {
    let source = match from {
        RegistryAuthFrom::Spec => Some(&service.spec),
        RegistryAuthFrom::PreviousSpec => service.previous_spec.as_deref(),
    };
    let source = source.ok_or_else(|| Denied::Internal("service does not have a previous spec".into()))?;
    request.authorize(|_| Operator::may_inherit_credentials(spec, source))?;
    spec.task.container.pull_auth.clone_from(&source.task.container.pull_auth);
    Ok(())
}

/// Validates the parts of a spec that name no other object.
pub(in crate::kinds) fn check(view: &View, spec: &ServiceSpec) -> Result<()> {
    validate::service(spec)?;
    automation::check(view, spec)?;
    pods::check(spec)?;
    skep_routes::check_labels(&spec.labels).map_err(Denied::Invalid)?;
    SiteCheck::read(&spec.labels)?;
    super::domains::check(view, spec)?;
    crate::kinds::storage::two_copies::check(view, spec)?;
    skep_agent::spec::check_templates(spec).map_err(Denied::Invalid)?;
    // swarmkit returns this error without a code, and moby answers 500 for it.
    validate::constraints(spec).map_err(|invalid| Denied::Rpc {
        code: RpcCode::Unknown,
        text: invalid.0,
        kind: ErrorKind::Internal,
    })
}

/// Replaces names of networks by ids. Fails if a network, secret or config does not exist, or a port is reserved for
/// the swarm.
pub(in crate::kinds) fn resolve(view: &View, spec: &mut ServiceSpec) -> Result<()> {
    if let Some(text) = reserved_port(view, spec) {
        return Err(Denied::Invalid(text));
    }
    for attachment in spec.task.networks.iter_mut().chain(&mut spec.networks) {
        if HOST_NETWORKS.contains(&attachment.target.as_str()) {
            continue;
        }
        let network = view.find_network(&attachment.target)?;
        if network.spec.ingress {
            return Err(Denied::Invalid(format!(
                "Service cannot be explicitly attached to the ingress network \"{}\"",
                network.spec.name
            )));
        }
        attachment.target = network.id.to_string();
    }
    spec.task.containers_mut().try_for_each(|(_, container)| resolve_blobs(view, container))
}

/// The id and the name must be of the same object, as in swarmkit.
fn resolve_blobs(view: &View, container: &mut ContainerSpec) -> Result<()> {
    let mut lost = Vec::new();
    for used in &mut container.secrets {
        match view.secret(&used.secret_id) {
            Some(found) if found.answers_to(&used.secret_name) => {}
            // The first version is stored without its number.
            Some(found) if found.numbered_name() == used.secret_name => used.secret_name.clone_from(&found.name),
            Some(_) | None => lost.push(used.secret_name.as_str()),
        }
    }
    all_found("secret", lost)?;
    let mut lost = Vec::new();
    for used in &mut container.configs {
        match view.config(&used.config_id) {
            Some(found) if found.answers_to(&used.config_name) => {}
            Some(found) if found.numbered_name() == used.config_name => used.config_name.clone_from(&found.name),
            Some(_) | None => lost.push(used.config_name.as_str()),
        }
    }
    let shipped = container.shipped.iter().filter_map(Shipped::config);
    lost.extend(shipped.filter(|(id, _)| view.config(id).is_none()).map(|(_, name)| name));
    all_found("config", lost)
}

fn all_found(kind: &str, lost: Vec<&str>) -> Result<()> {
    match lost[..] {
        [] => Ok(()),
        [name] => Err(Denied::Invalid(format!("{kind} not found: {name}"))),
        _ => Err(Denied::Invalid(format!("{kind}s not found: {}", lost.join(", ")))),
    }
}

/// Adds the digest to an image that has none. Returns moby's warning if the registry did not answer.
fn pin(request: &Request<'_>, spec: &mut ServiceSpec) -> Result<Option<String>> {
    let container = &mut spec.task.container;
    let Some(reference) = container.image.parse::<Reference>().ok().filter(|image| image.digest.is_none()) else {
        return Ok(None);
    };
    match &request.facts.image {
        None => {
            let credentials = container.pull_auth.clone();
            Err(Denied::Lacks(FactRequest::ResolveImage { image: Box::new(reference), credentials }))
        }
        Some(ImageLookup::Found { digest: None }) => Ok(None),
        Some(ImageLookup::Found { digest }) => {
            container.image = Reference { digest: digest.clone(), ..reference }.familiar();
            Ok(None)
        }
        Some(ImageLookup::Failed) => {
            let image = &container.image;
            Ok(Some(format!(
                "image {image} could not be accessed on a registry to record\nits digest. Each node will access \
                 {image} independently,\npossibly leading to different nodes running different\nversions of the image.\n"
            )))
        }
    }
}
