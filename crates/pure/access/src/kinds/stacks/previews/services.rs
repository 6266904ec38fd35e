//! Adapts the services of a Compose file to run in a preview, a disposable copy of a stack. Checks that these services
//! have no access to anything outside the preview.

use std::collections::BTreeSet;

use skep_model::Labels;
use skep_model::admin::settings::{DASHBOARD_DOMAIN, Settings};
use skep_model::data::backup::policy::SCHEDULE_LABEL;
use skep_model::data::volume::database;
use skep_model::deploys::automation::{cron, other_tools};
use skep_model::deploys::stack::request::StackRequest;
use skep_model::routing::proxy::{HTTP_LABEL, ProxySettings};
use skep_model::services::service::{Mode, Protocol, Service, ServiceSpec};
use skep_model::services::task::MountKind;
use skep_routes::claims::{Claims, owner};
use skep_routes::previews::{PORT_LABEL, Relocation};
use skep_routes::selection::may_have_routes;
use skep_store::{PreviewName, View};

use crate::denied::{Denied, Result};
use crate::operator::Operator;
use crate::privilege::{Boundary, ContainerPrivilege, Privilege};

/// Beginnings of the labels after `skep.` that a preview keeps. A new label is left out until it is named here.
const KEPT_LABELS: &str =
    "http check network. volume.replicas update-deadline cron sidecars init share pid userns devices probe. hook.";
/// Docker's default capabilities, and those that databases ask for.
const MILD_CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW \
    SETFCAP SETGID SETPCAP SETUID SYS_CHROOT IPC_LOCK SYS_NICE";
const PUBLIC_FILES: [&str; 3] = ["/etc/localtime", "/etc/timezone", "/etc/ssl/certs"];

/// Returns the same service in production.
pub(super) fn namesake<'a>(view: &'a View, preview: PreviewName<'a>, spec: &ServiceSpec) -> Option<&'a Service> {
    view.services_of(preview.production).find(|other| other.spec.short_name() == spec.short_name()).map(AsRef::as_ref)
}

/// Returns warnings.
pub(in crate::kinds::stacks) fn adapt(
    view: &View,
    preview: PreviewName<'_>,
    requested: &mut StackRequest,
) -> Result<Vec<String>> {
    add_missing_routes(view, preview, requested);
    let specs = Vec::from_iter(requested.services.values().map(|service| &service.spec));
    let relocation = Relocation::new(preview.stack, &preview.host(), &specs);
    check_hosts(view, preview, &relocation)?;
    let mut warnings = Vec::new();
    if relocation.hosts.is_empty() {
        warnings.push(format!("the preview has no address and never sleeps: give a service the label {HTTP_LABEL}"));
    }
    for service in requested.services.values_mut() {
        let spec = &mut service.spec;
        let name = spec.short_name().to_owned();
        take_ports(spec);
        let approved = namesake(view, preview, spec).map_or_else(Labels::new, |other| other.spec.labels.clone());
        let left_out = Vec::from_iter(relocation.apply(spec, &approved)).join(", ");
        warnings.extend((!left_out.is_empty()).then(|| format!("in the preview, {name} does without {left_out}")));
        let container = &mut spec.task.container;
        for text in container.env.iter_mut().chain(&mut container.command).chain(&mut container.args) {
            let moved = relocation.in_text(text);
            if std::mem::replace(text, moved) != *text {
                warnings.push(format!(
                    "the variables and the command of {name} have the preview's domain in place of production's"
                ));
            }
        }
        warnings.dedup();
        drop_automation(spec);
    }
    Ok(warnings)
}

/// Takes the domains that production got by hand. Without any, the lowest port that it opens to everybody is served.
fn add_missing_routes(view: &View, preview: PreviewName<'_>, requested: &mut StackRequest) {
    let mut specs = Vec::from_iter(requested.services.values_mut().map(|service| &mut service.spec));
    let declared = view.current_files(preview.production).map(|revision| &revision.source.files);
    for spec in &mut specs {
        let labels = namesake(view, preview, spec).into_iter().flat_map(|other| &other.spec.labels);
        for (key, value) in labels.filter(|(key, _)| key.starts_with(HTTP_LABEL)) {
            if declared.is_none_or(|files| files.values().all(|text| !text.contains(key))) {
                spec.labels.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
    }
    if specs.iter().any(|spec| may_have_routes(spec)) {
        return;
    }
    let candidates = specs.into_iter().filter(|spec| !database::is_server(&spec.task.container)).filter_map(|spec| {
        let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        let open = ports.filter(|port| port.protocol == Protocol::Tcp && port.host_ip.is_none());
        let looks_like_http = |port: u16| port.is_multiple_of(10);
        Some((open.map(|port| (!looks_like_http(port.target_port), port.target_port)).min()?, spec))
    });
    if let Some(((_, port), spec)) = candidates.min_by_key(|(rank, _)| *rank) {
        spec.labels.extend([
            (HTTP_LABEL.to_owned(), format!("https://{}", preview.host())),
            (PORT_LABEL.to_owned(), port.to_string()),
        ]);
        // The port is a guess, and may speak another protocol. As in production, any but 80 only has to listen.
        if port != 80 {
            spec.labels
                .entry(skep_model::monitoring::verdict::CHECK_LABEL.to_owned())
                .or_insert_with(|| "port".to_owned());
        }
    }
}

/// Removes the published ports. Routes that led to the lowest of them by default still do.
fn take_ports(spec: &mut ServiceSpec) {
    let ports = spec.endpoint.iter_mut().flat_map(|endpoint| std::mem::take(&mut endpoint.ports));
    let Some(port) = ports.map(|port| port.target_port).min() else { return };
    let has = |start: &str| spec.labels.keys().any(|key| key.starts_with(start));
    if has("traefik.http.routers.") && !has("traefik.http.services.") {
        let key = format!("traefik.http.services.{}.loadbalancer.server.port", spec.short_name());
        spec.labels.insert(key, port.to_string());
    }
    if spec.labels.contains_key(HTTP_LABEL) {
        spec.labels.entry(PORT_LABEL.to_owned()).or_insert_with(|| port.to_string());
    }
}

/// A branch may have any name, such as `www`.
fn check_hosts(view: &View, preview: PreviewName<'_>, relocation: &Relocation) -> Result<()> {
    let settings = skep_routes::settings::Settings::parse(&view.only::<ProxySettings>().0, &skep_routes::Files::new());
    let mut taken = BTreeSet::from([view.only::<Settings>().text(DASHBOARD_DOMAIN).to_owned()]);
    for other in view.services().filter(|other| owner(&other.spec) != preview.stack && may_have_routes(&other.spec)) {
        taken.extend(Claims::of(&other.spec, &settings).hosts().map(str::to_owned));
    }
    match relocation.hosts.values().find(|host| taken.contains(*host)) {
        Some(host) => Err(Denied::BadRequest(format!("the domain {host} is in use: give the preview another name"))),
        None => Ok(()),
    }
}

/// Leaves one task, no schedule, and no name that must be unique in the swarm.
pub(in crate::kinds::stacks) fn drop_automation(spec: &mut ServiceSpec) {
    let of_tools = BTreeSet::from_iter(other_tools::labels_of(spec).map(|(key, _)| key.to_owned()));
    let is_kept = |rest: &str| KEPT_LABELS.split(' ').any(|kept| rest.starts_with(kept));
    spec.labels.retain(|key, _| !of_tools.contains(key) && key.strip_prefix("skep.").is_none_or(is_kept));
    if spec.labels.contains_key(cron::LABEL) || of_tools.contains("swarm.cronjob.schedule") {
        spec.labels.insert(cron::LABEL.to_owned(), "off".to_owned());
    }
    let container = &mut spec.task.container;
    container.labels.retain(|key, _| !of_tools.contains(key));
    container.extras.iter_mut().for_each(|extras| extras.container_name.clear());
    let is_cluster = container.hostname.contains(".Task.Slot");
    if matches!(spec.mode, Mode::Global | Mode::Replicated { replicas: 2.. }) && !is_cluster {
        spec.mode = Mode::Replicated { replicas: 1 };
    }
}

/// Leaves the volumes out of backups, and has the hosts mount only those of the preview.
pub(in crate::kinds::stacks) fn mark_volumes(view: &View, stack: &str, spec: &mut ServiceSpec) {
    let mounts = spec.task.containers_mut().flat_map(|(_, container)| &mut container.mounts);
    for mount in mounts.filter(|mount| mount.kind == MountKind::Volume && !mount.source.is_empty()) {
        let labels = &mut mount.volume.get_or_insert_default().labels;
        labels.retain(|key, _| !key.starts_with("skep."));
        labels.insert(SCHEDULE_LABEL.to_owned(), "off".to_owned());
    }
    Operator { stacks: &[stack.to_owned()].into(), view }.confine_volumes(spec, None);
}

/// Refuses every privilege, for admins too, but a harmless one that the service has in production.
pub(in crate::kinds::stacks) fn check_boundary(
    view: &View,
    preview: PreviewName<'_>,
    spec: &ServiceSpec,
) -> Result<()> {
    let boundary = Boundary { stacks: &[preview.stack.to_owned()].into(), view };
    let given = namesake(view, preview, spec).map(|other| boundary.privileges(&other.spec)).unwrap_or_default();
    let is_allowed = |wanted: &Privilege<'_>| match wanted {
        // They were moved to the preview's hosts.
        Privilege::Routes(_) => true,
        Privilege::Container { setting, .. } => is_harmless(setting) && given.contains(wanted),
        Privilege::LogDriver(_) | Privilege::Alias(_) | Privilege::GenericResource(_) => given.contains(wanted),
        _ => false,
    };
    let Some(refused) = boundary.privileges(spec).into_iter().find(|wanted| !is_allowed(wanted)) else { return Ok(()) };
    Err(Denied::BadRequest(format!(
        "a preview cannot have {refused}, which reaches beyond it. `x-skep-preview: false` in the service leaves it \
         out of previews"
    )))
}

pub(in crate::kinds::stacks) fn is_harmless(setting: &ContainerPrivilege<'_>) -> bool {
    match setting {
        ContainerPrivilege::Config { .. } | ContainerPrivilege::Sysctl { .. } => true,
        ContainerPrivilege::Capability(name) => {
            MILD_CAPABILITIES.split(' ').any(|mild| mild == name.trim_start_matches("CAP_"))
        }
        ContainerPrivilege::Mount { mount, .. } => mount.read_only && PUBLIC_FILES.contains(&mount.source.as_str()),
        ContainerPrivilege::AsHostsRoot(setting) => is_harmless(setting),
        _ => false,
    }
}
