//! Admits a one-off run (`skep run`) that cannot simply copy a deployed service (ADR 0050). This happens when the
//! service is in a Compose profile that is not deployed, or has a newly built image.
//!
//! Such a run needs the Compose project's files. The project's services are authorized as in a deploy, but they are not
//! deployed, and the run must not affect any deployed service.

use skep_model::ServiceId;
use skep_model::containers::shipped::{Archive, Shipped};
use skep_model::deploys::stack::Content;
use skep_model::deploys::stack::chores::RunRequest;
use skep_model::deploys::stack::request::StackRequest;
use skep_model::deploys::stack::tree::Tree;
use skep_model::services::service::{Service, ServiceSpec};
use skep_store::Change;

use super::present::Present;
use super::steps::{self, Step};
use super::{chores, one_off};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

/// `content` has all services of `project`, and `uploads` their new networks, secrets and configs.
pub(super) fn create(
    request: &Request<'_>,
    project: &StackRequest,
    requested: &RunRequest,
    content: &Content,
    mut uploads: Vec<Step>,
) -> Result<Admitted> {
    // A program's first step may be to write the settings that its server needs.
    let is_first = request.view.services_of(&project.name).next().is_none();
    let present =
        if is_first { Present::open(request, &project.name, "")? } else { chores::open(request, &project.name)? };
    let name = one_off::full_name(present.name, content, requested)?;
    let spec = &content.services[&name].spec;
    if !requested.no_deps {
        check_dependencies(&present, content, spec)?;
    }
    let mut warnings = Vec::new();
    let trees = project.trees.iter().map(|requested| &requested.tree);
    for tree in trees.filter(|tree| spec.task.mounts().any(|mount| mount.source == tree.volume)) {
        check_shared_files(&present, content, tree)?;
        warnings.push(format!(
            "what the command writes to {} is in the volume {}, not on this machine",
            tree.shown(""),
            tree.volume
        ));
    }

    let id =
        present.live.get(name.as_str()).map_or_else(|| ServiceId::from_bits(request.facts.id), |live| live.id.clone());
    let mut run = one_off::of_service(request, &present, content, &Service::new(id, spec.clone()), requested)?;
    warnings.append(&mut run.reply.warnings);
    uploads.retain(|step| step.admitted.batch.changes.iter().any(|change| is_needed(change, spec)));
    uploads.push(run.into());
    Ok(steps::first_batch(request, uploads).warning(warnings))
}

fn check_dependencies(present: &Present<'_>, content: &Content, spec: &ServiceSpec) -> Result<()> {
    let needed = content.with_dependencies([spec.name.clone()].into());
    let missing = needed.iter().find(|name| **name != spec.name && !present.live.contains_key(name.as_str()));
    let Some(missing) = missing.and_then(|name| content.services.get(name)) else { return Ok(()) };
    let (name, missing) = (spec.short_name(), missing.spec.short_name());
    Err(Denied::BadRequest(format!("{name} depends on {missing}, which is not deployed: deploy it, or add --no-deps")))
}

/// The run's start would copy the new files into a volume that a deployed service has.
fn check_shared_files(present: &Present<'_>, content: &Content, tree: &Tree) -> Result<()> {
    for (name, live) in &present.live {
        let asked_for = content.services.get(*name).map(|entry| seeds_in(&entry.spec, &tree.volume));
        let deployed = seeds_in(&live.spec, &tree.volume);
        if asked_for.unwrap_or_default() != deployed {
            let (path, name) = (tree.shown(""), live.spec.short_name());
            return Err(Denied::BadRequest(if deployed.is_empty() {
                format!("the run would turn {path} into a volume, also for {name}: mount it with `:ro`, or deploy both")
            } else {
                format!("the files in {path} have changed, and the run shares them with {name}: deploy them first")
            }));
        }
    }
    Ok(())
}

fn seeds_in<'a>(spec: &'a ServiceSpec, volume: &str) -> Vec<&'a Archive> {
    let mut seeds = Vec::new();
    for container in spec.task.containers() {
        let is_inside = |files: &&Shipped| {
            container.mounts.iter().any(|mount| mount.source == volume && mount.target == files.target)
        };
        seeds.extend(container.shipped.iter().filter(is_inside).map(|files| &files.archive));
    }
    seeds
}

fn is_needed(upload: &Change, spec: &ServiceSpec) -> bool {
    let mut containers = spec.task.containers();
    if let Change::CreateNetwork(network) = upload {
        spec.networks().iter().any(|attachment| attachment.target == network.id.as_str())
    } else if let Change::CreateSecret(secret) = upload {
        containers.flat_map(|container| &container.secrets).any(|used| used.secret_id == secret.id)
    } else if let Change::CreateConfig(config) = upload {
        containers.any(|container| {
            container.configs.iter().any(|used| used.config_id == config.id)
                || container.shipped.iter().filter_map(Shipped::config).any(|(id, _)| *id == config.id)
        })
    } else {
        false
    }
}
