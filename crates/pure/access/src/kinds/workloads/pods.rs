//! Builds a service's pod (a task with several containers) from the service's labels, and checks every container in the
//! pod (ADR 0040).

use skep_model::STACK_LABEL;
use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::validate;
use skep_model::labels::PREFIX;
use skep_model::services::lifecycle::ContainerRole;
use skep_model::services::pod;
use skep_model::services::pod::labels::{INIT, PodLabels, SHARE, SIDECARS, is_of_container};
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::services::task::PodMember;
use skep_store::View;

use crate::denied::{Denied, Result};
use crate::privilege::depends_on_labels;

/// Whether `user` means `template` by this name. A template never crosses the border of a stack.
pub(in crate::kinds) fn is_template(template: &ServiceSpec, user: &ServiceSpec, name: &str) -> bool {
    let is_in_same_stack = template.labels.get(STACK_LABEL) == user.labels.get(STACK_LABEL);
    is_in_same_stack && template.workload.is_none() && template.short_name() == name && template.name != user.name
}

/// Returns the services whose tasks run a copy of this service's container.
pub fn users_of_template<'a>(view: &'a View, template: &'a ServiceSpec) -> impl Iterator<Item = &'a ServiceSpec> {
    let name = template.short_name();
    view.services().map(|service| &service.spec).filter(move |user| {
        user.task.member(name).is_some_and(|member| member.declared_image.is_none())
            && is_template(template, user, name)
    })
}

fn find_template<'a>(view: &'a View, user: &ServiceSpec, name: &str) -> Option<&'a ServiceSpec> {
    view.services().map(|service| &service.spec).find(|spec| is_template(spec, user, name))
}

/// Returns the container of a template service. The labels of its user give it its role.
pub(in crate::kinds) fn copy_of(template: &ServiceSpec) -> Result<PodMember> {
    let name = &template.name;
    if !template.task.members().is_empty()
        || [SIDECARS, INIT, SHARE].iter().any(|key| template.labels.contains_key(*key))
    {
        return Err(Denied::Invalid(format!(
            "{name} is a template for another service, so it can have no other containers or shared folders: give \
             them to that service"
        )));
    }
    // They would be filled in from the labels of the user, whose operator could choose the path.
    if template.task.mounts().any(depends_on_labels) {
        return Err(Denied::Invalid(format!(
            "{name} is a template for another service, so its mounts cannot read labels"
        )));
    }
    Ok(PodMember::of(template, ContainerRole::Sidecar))
}

/// Gives a client's `spec` the pod that its labels ask for, with the parts that a Compose file gave to `present`.
///
/// Members that the service has already stay as they are, so that scaling does not undo a rollback. A job takes the
/// newest, because their changes have not updated it.
pub(in crate::kinds) fn compile(view: &View, spec: &mut ServiceSpec, present: Option<&ServiceSpec>) -> Result<()> {
    spec.version_before_templates = None;
    if let Some(present) = present {
        spec.task.pod.clone_from(&present.task.pod);
        PodLabels::read(&present.labels)?.remove_from(&mut spec.task);
    }
    add_labelled(spec, &|user, name| {
        let kept = present.and_then(|present| present.task.member(name));
        match find_template(view, user, name).filter(|_| kept.is_none() || is_one_off(user)) {
            Some(template) => copy_of(template).map(Some),
            None => Ok(kept.cloned()),
        }
    })
}

/// Returns the container that a service means by a name, if there is one.
type FindMember<'a> = &'a dyn Fn(&ServiceSpec, &str) -> Result<Option<PodMember>>;

/// Adds all that the spec's labels ask for.
pub(in crate::kinds) fn add_labelled(spec: &mut ServiceSpec, find: FindMember<'_>) -> Result<()> {
    let labels = PodLabels::read(&spec.labels)?;
    let mut members = Vec::new();
    for template in &labels.templates {
        if template.name == spec.short_name() {
            return Err(Denied::Invalid(format!("{} cannot be its own sidecar or init container", spec.name)));
        }
        members.extend(find(spec, &template.name)?);
    }
    labels.add_to(spec, &|name| members.iter().find(|member| member.lifecycle.name == name).cloned());
    Ok(())
}

pub(in crate::kinds) fn check(spec: &ServiceSpec) -> Result<()> {
    pod::check(&spec.task)?;
    for member in spec.task.members() {
        let alone = spec.with_only(member);
        let checked = validate::member(&alone).map_err(|invalid| invalid.0);
        let checked = checked.and_then(|()| skep_agent::spec::check_templates(&alone));
        checked.map_err(|reason| Denied::Invalid(format!("container {}: {reason}", member.lifecycle.name)))?;
    }
    Ok(())
}

pub(in crate::kinds) fn pitfalls(view: &View, spec: &ServiceSpec) -> Vec<String> {
    let missing = spec.task.pod.iter().flat_map(|pod| &pod.missing);
    let mut warnings =
        Vec::from_iter(missing.map(|name| format!("the tasks of {} wait until the service {name} exists", spec.name)));
    let templates = spec.task.members().iter().filter_map(|member| find_template(view, spec, &member.lifecycle.name));
    warnings.extend(templates.filter_map(|template| warn_of_unused(template, spec)));
    warnings
}

/// Names the settings of a template that its copy lacks, although they look as if they applied.
pub(in crate::kinds) fn warn_of_unused(template: &ServiceSpec, user: &ServiceSpec) -> Option<String> {
    let has_ports = template.endpoint.iter().any(|endpoint| !endpoint.ports.is_empty());
    let keys =
        template.labels.keys().map(String::as_str).filter(|key| key.starts_with(PREFIX) && !is_of_container(key));
    let unused = Vec::from_iter(has_ports.then_some("published ports").into_iter().chain(keys)).join(", ");
    (!unused.is_empty()).then(|| {
        format!("these settings of {} do not apply to its container in {}: {unused}", template.name, user.name)
    })
}

/// Returns the version since which only templates have changed the service, if they made its last change.
pub(in crate::kinds) fn version_before_templates(service: &Service) -> Option<u64> {
    let version = service.spec.version_before_templates?;
    let mut previous = ServiceSpec::clone(service.previous_spec.as_ref()?);
    previous.task.pod.clone_from(&service.spec.task.pod);
    previous.version_before_templates = Some(version);
    (previous == service.spec).then_some(version)
}

/// Whether a client has an old version only because a template has changed. `docker stack deploy` reads all versions
/// first, and then updates its services in any order.
pub(in crate::kinds) fn is_overtaken_by_templates(service: &Service, version: u64) -> bool {
    version_before_templates(service).is_some_and(|first| (first..service.meta.version).contains(&version))
}
