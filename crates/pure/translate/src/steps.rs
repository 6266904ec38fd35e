//! The key `pre_start`: each step is a migration with the service's mounts, networks, secrets and variables.

use std::collections::BTreeMap;

use skep_compose::Node;
use skep_model::STACK_LABEL;
use skep_model::extras::Extras;
use skep_model::service::{Mode, ServiceSpec};
use skep_model::stack::wish::ServiceWish;
use skep_model::stack::{Condition, Gate};
use skep_model::task::ContainerSpec;
use skep_model::volume::mounts::SCOPE_LABEL;

use crate::build::Images;
use crate::input::{Input, Result, Service};
use crate::values::{given, scalar, strings};
use crate::{container, lifecycle, local, names};

const SLOT: &str = "{{.Task.Slot}}";

/// Adds a job for each step. The steps run one after the other, once the service's dependencies are met.
pub(crate) fn add<'a>(input: &Input<'a>, images: &Images, services: &mut Vec<Service<'a>>) -> Result<()> {
    let mut jobs = Vec::new();
    let mut copied_bytes = 0;
    for service in services.iter_mut().filter(|service| service.wish.spec.mode != Mode::Replicated { replicas: 0 }) {
        for (index, step) in service.node.list("pre_start").iter().enumerate() {
            copied_bytes += service.wish.files.iter().map(|files| local::size(&files.archive)).sum::<usize>();
            local::check_total(input, step, copied_bytes)?;
            if jobs.len() == skep_model::stack::MAX_SERVICES {
                return Err(input.refuse(step, "the stack has too many steps: each counts as a service"));
            }
            let name = names::scoped(input.stack(), &format!("{}-pre-start-{}", service.key, index + 1));
            let wish = job(input, images, service, step, name.clone())?;
            jobs.push(Service { key: service.key, node: step, wish });
            service.wish.gates.push(Gate { service: name, condition: Condition::Completed, restarts: false });
        }
    }
    services.append(&mut jobs);
    Ok(())
}

fn job(input: &Input<'_>, images: &Images, service: &Service<'_>, step: &Node, name: String) -> Result<ServiceWish> {
    let mut wish = service.wish.clone();
    let ServiceSpec { mut labels, mut task, mode, .. } = wish.spec;
    labels.retain(|key, _| key == STACK_LABEL || key == SCOPE_LABEL);
    let mode = match (mode, given(step, "per_replica")) {
        (Mode::Global | Mode::GlobalJob, Some(_)) => Mode::GlobalJob,
        (Mode::Replicated { replicas: 2.. } | Mode::ReplicatedJob { total_completions: 2.., .. }, Some(flag)) => {
            let way_out = "remove it to run the step once, or move the step into the image's entrypoint";
            return Err(input.refuse_key(flag, format!("per_replica needs several containers in one task: {way_out}")));
        }
        _ => Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 },
    };
    if mode != Mode::GlobalJob {
        // The slots of a job count from 0. The step prepares the volumes of the first replica.
        task.container.mounts.iter_mut().for_each(|mount| mount.source = mount.source.replace(SLOT, "1"));
    }
    for network in &mut task.networks {
        (network.aliases, network.address) = (Vec::new(), None);
    }
    task.restart = Some(lifecycle::never_restarted());
    let own_image = given(step, "image").filter(|image| Some(scalar(image)) != service.node.get("image").map(scalar));
    set_process(step, own_image.is_some(), &mut task.container);
    wish.spec = ServiceSpec { name, labels, mode, task, ..ServiceSpec::default() };
    match own_image {
        Some(image) => images.assign(input, image, &mut wish)?,
        None => crate::build::label_image(&mut wish),
    }
    Ok(wish)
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
        Some(skep_model::container::HealthConfig { test: vec!["NONE".to_owned()], ..Default::default() });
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
