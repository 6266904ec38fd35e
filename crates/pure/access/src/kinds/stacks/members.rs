//! Joins the services of a deploy into pods, which are tasks with several containers.
//!
//! The earlier steps of a deploy treat each container as a separate service, so that the container gets its image,
//! secrets and files in the usual way.

use std::borrow::Cow;

use skep_model::deploys::stack::request::{ServiceRequest, StackRequest};
use skep_model::deploys::stack::{Content, StackService};
use skep_model::services::extras::volumes;
use skep_model::services::lifecycle::ContainerRole;
use skep_model::services::pod::labels::{INIT, SIDECARS};
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::PodMember;

use crate::denied::{Denied, Result};
use crate::kinds::workloads::pods;

/// Returns the requested service as an earlier revision had it, for the pin of its image.
pub(super) fn earlier_entry<'a>(
    content: &'a Content,
    name: &str,
    requested: &ServiceRequest,
) -> Option<Cow<'a, StackService>> {
    content.services.get(name).map(Cow::Borrowed).or_else(|| {
        let main = &content.services.get(requested.member_of.as_ref()?)?.spec;
        let member = main.task.member(requested.spec.short_name())?;
        let declared_image = member.declared_image.clone()?;
        Some(Cow::Owned(StackService { spec: main.with_only(member), declared_image, ..StackService::default() }))
    })
}

/// A service's `volumes_from` includes those of its sources, so it is longer than theirs.
pub(super) fn sources_first(requested: &StackRequest) -> Vec<(&String, &ServiceRequest)> {
    let mut services = Vec::from_iter(&requested.services);
    services.sort_by_key(|(_, service)| service.volumes_from.len());
    services
}

/// Mounts the volumes that the images of other services declare. `content` has these services.
pub(super) fn inherit_volumes(spec: &mut ServiceSpec, requested: &ServiceRequest, content: &Content) {
    for from in &requested.volumes_from {
        let Some(source) = content.services.get(&from.service).map(|entry| &entry.spec) else { continue };
        for mount in source.task.mounts().filter(|mount| volumes::is_of_image(source, mount)) {
            if !volumes::is_mounted(&spec.task.container, &mount.target) {
                spec.task.container.mounts.push(from.inherit(mount));
            }
        }
    }
}

/// Moves the members of Compose's keys into their pods, and copies the templates that labels name.
pub(super) fn join(requested: &StackRequest, content: &mut Content) -> Result<()> {
    let members = requested.services.iter().filter_map(|(name, service)| Some((name, service.member_of.as_ref()?)));
    for (name, main) in members {
        let Some(mut entry) = content.services.remove(name) else { continue };
        pods::add_labelled(&mut entry.spec, &|_, _| Ok(None)).map_err(|denied| denied.about("service", name))?;
        let role = entry.spec.task.lifecycles().next().map_or(ContainerRole::Guest, |lifecycle| lifecycle.role);
        let member = PodMember {
            restart: entry.spec.task.restart,
            declared_image: Some(entry.declared_image),
            ..PodMember::of(&entry.spec, role)
        };
        let main = content.services.get_mut(main).ok_or_else(|| no_service(main))?;
        main.spec.pod_mut().members.push(member);
    }
    // Templates come first, so that their copies have their probes.
    let mut order = Vec::from_iter(&requested.services);
    order.sort_by_key(|(_, service)| [SIDECARS, INIT].iter().any(|key| service.spec.labels.contains_key(*key)));
    for (name, _) in order {
        let Some(mut entry) = content.services.remove(name) else { continue };
        let added = pods::add_labelled(&mut entry.spec, &|user, template| {
            let found = content.services.values().find(|entry| pods::is_template(&entry.spec, user, template));
            pods::copy_of(&found.ok_or_else(|| no_service(template))?.spec).map(Some)
        });
        added.map_err(|denied| denied.about("service", name))?;
        content.services.insert(name.clone(), entry);
    }
    Ok(())
}

fn no_service(name: &str) -> Denied {
    Denied::BadRequest(format!(
        "the stack has no service {name}: add it with `deploy.replicas: 0`, or correct the name"
    ))
}
