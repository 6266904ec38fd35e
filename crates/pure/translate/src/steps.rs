//! Translates the Compose key `pre_start`, a list of steps such as database migrations. Each step becomes a job that
//! runs before the service, with the service's mounts, networks, secrets and variables.
//!
//! A step with `per_replica` becomes an init container instead. All later steps then become init containers too,
//! because they must wait for that step. The steps of a sidecar, a service that runs in the tasks of another service,
//! are always init containers.

use std::collections::BTreeMap;

use skep_compose::Node;
use skep_model::STACK_LABEL;
use skep_model::data::volume::mounts::SCOPE_LABEL;
use skep_model::deploys::stack::request::{ServiceRequest, VolumesFrom};
use skep_model::deploys::stack::{Condition, Gate};
use skep_model::services::extras::Extras;
use skep_model::services::lifecycle::ContainerRole;
use skep_model::services::service::{Mode, ServiceSpec};
use skep_model::services::task::ContainerSpec;

use crate::build::Images;
use crate::input::{Input, Result, Service};
use crate::values::{given, scalar, strings};
use crate::{container, lifecycle, local, names};

const SLOT: &str = "{{.Task.Slot}}";

/// Adds a job or an init container for each step. The steps run one after the other, once the service's
/// dependencies are met.
pub(crate) fn add<'a>(input: &Input<'a>, images: &Images, services: &mut Vec<Service<'a>>) -> Result<()> {
    let mut jobs = Vec::new();
    let mut copied_bytes = 0;
    for service in services.iter_mut().filter(|service| service.requested.spec.mode != Mode::Replicated { replicas: 0 })
    {
        let mut is_init = service.requested.member_of.is_some();
        for (index, step) in service.node.list("pre_start").iter().enumerate() {
            is_init |= step.flag("per_replica");
            copied_bytes += service.requested.files.iter().map(|files| local::size(&files.archive)).sum::<usize>();
            local::check_total(input, step, copied_bytes)?;
            if jobs.len() == skep_model::deploys::stack::MAX_SERVICES {
                return Err(input.refuse(step, "the stack has too many steps: each counts as a service"));
            }
            let name = names::scoped(input.stack(), &format!("{}-pre-start-{}", service.key, index + 1));
            let requested = job(input, images, service, step, name.clone(), is_init)?;
            jobs.push(Service { key: service.key, node: step, requested });
            service.requested.gates.push(Gate { service: name, condition: Condition::Completed, restarts: false });
        }
    }
    services.append(&mut jobs);
    Ok(())
}

fn job(
    input: &Input<'_>,
    images: &Images,
    service: &Service<'_>,
    step: &Node,
    name: String,
    is_init: bool,
) -> Result<ServiceRequest> {
    let mut requested = service.requested.clone();
    let ServiceSpec { mut labels, mut task, mode, .. } = requested.spec;
    labels.retain(|key, _| {
        key == STACK_LABEL || key == SCOPE_LABEL || key == skep_model::containers::user_namespace::LABEL
    });
    task.pod = None;
    let mode = if is_init { mode } else { Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 } };
    if is_init {
        task.networks.clear();
        task.restart = None;
        task.resources
            .iter_mut()
            .for_each(|resources| (resources.reservations, resources.generic) = (None, Vec::new()));
        requested.member_of.get_or_insert_with(|| service.requested.spec.name.clone());
        // The step prepares the volumes of the service's image, too.
        requested.volumes_from.push(VolumesFrom {
            service: service.requested.spec.name.clone(),
            is_read_only: false,
            is_by_slot: true,
        });
    } else {
        // The slots of a job count from 0. The step prepares the volumes of the first replica.
        task.container.mounts.iter_mut().for_each(|mount| mount.source = mount.source.replace(SLOT, "1"));
        for network in &mut task.networks {
            (network.aliases, network.address) = (Vec::new(), None);
        }
        task.restart = Some(lifecycle::never_restarted());
    }
    let own_image = given(step, "image").filter(|image| Some(scalar(image)) != service.node.get("image").map(scalar));
    set_process(step, own_image.is_some(), &mut task.container);
    requested.spec = ServiceSpec { name, labels, mode, task, ..ServiceSpec::default() };
    if is_init {
        requested.spec.pod_mut().main.role = ContainerRole::Init;
    }
    match own_image {
        Some(image) => images.assign(input, image, &mut requested)?,
        None => crate::build::label_image(&mut requested),
    }
    Ok(requested)
}

fn set_process(step: &Node, has_own_image: bool, container: &mut ContainerSpec) {
    let name = |line: &String| line.split('=').next().unwrap_or_default().to_owned();
    let lines = container.env.drain(..).chain(step.map("environment").map(container::variable));
    let variables: BTreeMap<String, String> = lines.map(|line| (name(&line), line)).collect();
    container.env = variables.into_values().collect();
    (container.command, container.args) = (Vec::new(), strings(step, "command"));
    if has_own_image {
        container.user.clear();
    }
    if let Some(user) = given(step, "user") {
        container.user = scalar(user);
    }
    if let Some(folder) = given(step, "working_dir") {
        container.dir = scalar(folder);
    }
    // The host name and the labels would lead clients and proxies to the step.
    container.hostname.clear();
    container.labels.retain(|key, _| key == STACK_LABEL);
    container.healthcheck =
        Some(skep_model::containers::container::HealthConfig { test: vec!["NONE".to_owned()], ..Default::default() });
    let extras = container.extras.take().unwrap_or_default();
    container.extras = Extras {
        privileged: step.flag("privileged"),
        patient_start: false,
        no_entrypoint: false,
        container_name: String::new(),
        mac_address: String::new(),
        expose: Vec::new(),
        ..*extras
    }
    .into_field();
}
