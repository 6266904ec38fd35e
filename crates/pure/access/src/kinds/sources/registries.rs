//! Stores and removes registry logins. Only an admin may change a login that applies to the whole swarm.

use skep_model::STACK_LABEL;
use skep_model::admin::access::Role;
use skep_model::containers::reference::Reference;
use skep_model::containers::registry_login::RegistryLogin;
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::validate;
use skep_model::resource::Resource;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::ContainerSpec;
use skep_store::View;

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

/// Limit of the logins of one stack, and of those of the swarm.
const MAX_LOGINS: usize = 20;

/// Returns the name of a service's stack, which is empty if it has none.
pub fn stack_of_service(spec: &ServiceSpec) -> &str {
    spec.labels.get(STACK_LABEL).map_or("", String::as_str)
}

/// Returns the stored login that a service may use for an image. A Kubernetes pod has only its `imagePullSecrets`.
pub fn stored_login(view: &View, spec: &ServiceSpec, image: &Reference) -> Option<SecretBytes> {
    if spec.task.setup().is_some() {
        return None;
    }
    view.registry_login(stack_of_service(spec), image)
}

/// Returns the stored login for the image of a service's container.
pub(crate) fn login_for(view: &View, spec: &ServiceSpec, container: &ContainerSpec) -> Option<SecretBytes> {
    stored_login(view, spec, &container.image.parse().ok()?)
}

/// Gives a spec that has no login the stored one.
pub(crate) fn add_login(view: &View, spec: &mut ServiceSpec) {
    if spec.task.container.pull_auth.is_none() {
        spec.task.container.pull_auth = login_for(view, spec, &spec.task.container);
    }
}

/// Chooses the login of an update that sends none. Returns false if the service's own is to be inherited.
pub(crate) fn replace_login(view: &View, spec: &mut ServiceSpec, present: &ServiceSpec) -> bool {
    let repository = |spec: &ServiceSpec| spec.task.container.image.parse::<Reference>().ok().map(|image| image.name());
    let own = present.task.container.pull_auth.as_ref();
    let is_stored = view.all::<RegistryLogin>().any(|login| Some(&login.spec.auth) == own);
    if own.is_some() && !is_stored && repository(spec) == repository(present) {
        return false;
    }
    add_login(view, spec);
    is_stored || spec.task.container.pull_auth.is_some()
}

/// It comes before the registry is asked.
pub fn check_login(role: &Role, stack: &str, registry: &str) -> Result<()> {
    if !format!("{registry}/team/image").parse::<Reference>().is_ok_and(|image| image.domain == registry) {
        return Err(Denied::BadRequest("invalid registry: name its host, such as registry.example.com".to_owned()));
    }
    if !super::git::may_deploy(role, stack) {
        return Err(Denied::Forbidden(format!(
            "the role {role} may change only the logins of its own stacks: name one"
        )));
    }
    if !stack.is_empty() {
        validate::name(stack)?;
    }
    Ok(())
}

pub(crate) fn log_in(request: &Request<'_>, login: &RegistryLogin) -> Result<Admitted> {
    check_login(&request.caller.role, &login.stack, &login.registry)?;
    let (view, key) = (request.view, RegistryLogin::key(&login.stack, &login.registry));
    if view.all::<RegistryLogin>().filter(|other| other.spec.stack == login.stack && other.name != key).count()
        >= MAX_LOGINS
    {
        return Err(Denied::BadRequest(format!(
            "there are {MAX_LOGINS} logins: remove one with `skep registry logout`"
        )));
    }
    Ok(request.admit_as("registry.login", &key, vec![view.put(Resource::new(&key, login.clone()))]))
}

pub(crate) fn log_out(request: &Request<'_>, stack: &str, registry: &str) -> Result<Admitted> {
    check_login(&request.caller.role, stack, registry)?;
    let (view, key) = (request.view, RegistryLogin::key(stack, registry));
    let missing =
        || Denied::BadRequest(format!("there is no such login for {registry}: see `skep registry ls`, and --stack"));
    let removal = view.delete::<RegistryLogin>(&key).ok_or_else(missing)?;
    let warning = old_users(view, &key)
        .map(|names| format!("these services keep the login, so revoke it at the registry: {names}"));
    Ok(request.admit_as("registry.logout", &key, vec![removal]).warning(warning))
}

/// Returns the names of the services that have a copy of a stored login.
fn old_users(view: &View, key: &str) -> Option<String> {
    let auth = &view.get::<RegistryLogin>(key)?.spec.auth;
    let has_it =
        |spec: &&ServiceSpec| spec.task.containers().any(|container| container.pull_auth.as_ref() == Some(auth));
    let names =
        Vec::from_iter(view.services().map(|service| &service.spec).filter(has_it).map(|spec| spec.name.as_str()));
    (!names.is_empty()).then(|| names.join(", "))
}
