//! When a template service changes, updates the services that use the template.
//!
//! A template service defines a container that runs in the pods of other services. These services are updated in the
//! same atomic write as the template, and their updates are checked with the caller's rights.

use skep_model::deploys::automation::cron::is_one_off;
use skep_model::services::pod::labels::PodLabels;
use skep_model::services::service::{Service, ServiceSpec};
use skep_store::{Change, ObjectKey};

use super::{pods, services};
use crate::admitted::Admitted;
use crate::audit::AuditLine;
use crate::denied::Result;
use crate::request::Request;

/// `admitted` writes one service. If that is removed, its users keep their copy.
pub(crate) fn update_users(request: &Request<'_>, mut admitted: Admitted) -> Result<Admitted> {
    let view = request.view;
    let written = admitted.batch.changes.iter().find_map(|change| match change {
        Change::CreateService(service) => Some(&service.spec),
        Change::SetServiceSpec { spec, .. } => Some(&**spec),
        Change::RollbackService { service_id, .. } => view.service(service_id)?.previous_spec.as_deref(),
        _ => None,
    });
    let Some(template) = written.cloned() else { return Ok(admitted) };
    for user in view.services().filter(|service| follows(&service.spec, &template)) {
        let name = &user.spec.name;
        let spec = with_template(request, user, &template).map_err(|denied| denied.about("service", name))?;
        if spec.task == user.spec.task {
            continue;
        }
        let warnings = &mut admitted.reply.warnings;
        warnings.push(format!("{name} runs this container in its tasks, and is updated too"));
        warnings.extend(pods::warn_of_unused(&template, &spec));
        let change = Change::SetServiceSpec { service_id: user.id.clone(), spec: Box::new(spec) };
        admitted.audit.push(AuditLine::of_change(&change, view));
        admitted.batch.changes.push(change);
        admitted.batch.guard.versions.push((ObjectKey::Service(user.id.clone()), user.meta.version));
    }
    Ok(admitted)
}

/// A write would run a job again, so a job follows only a template that it waits for.
fn follows(user: &ServiceSpec, template: &ServiceSpec) -> bool {
    let name = template.short_name();
    let is_awaited = user.task.pod.iter().flat_map(|pod| &pod.missing).any(|missing| missing == name);
    let has_copy = user.task.member(name).is_some_and(|member| member.declared_image.is_none());
    (is_awaited || (has_copy && !is_one_off(user))) && pods::is_template(template, user, name)
}

fn with_template(request: &Request<'_>, user: &Service, template: &ServiceSpec) -> Result<ServiceSpec> {
    let present = &user.spec;
    let mut spec = present.clone();
    PodLabels::read(&spec.labels)?.remove_from(&mut spec.task);
    pods::add_labelled(&mut spec, &|_, name| match name == template.short_name() {
        true => pods::copy_of(template).map(Some),
        false => Ok(present.task.member(name).cloned()),
    })?;
    request.authorize(|operator| {
        operator.confine_volumes(&mut spec, Some(present));
        operator.may_run(&spec, Some(present))
    })?;
    services::check(request.view, &spec)?;
    spec.version_before_templates = Some(pods::version_before_templates(user).unwrap_or(user.meta.version));
    Ok(spec)
}
