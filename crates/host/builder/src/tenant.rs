//! Restrictions on builds by a *tenant*: a caller who may build, but is not trusted with the host. Each tenant has its
//! own sessions and cache entries, and is refused every feature that reaches the host or other people's images.

use skep_build::key;
use skep_build::step::Run;
use skep_model::ErrorKind;
use skep_model::containers::reference::Reference;

use crate::error::{BuildError, Result};
use crate::request::Request;

/// The images that a tenant may use and make. An error is the reason for a refusal.
pub trait ImageRules: Send + Sync {
    fn may_name(&self, name: &Reference) -> Result<(), String>;

    /// Returns true if the image comes from this host's store, and false if its registry must serve it to the tenant.
    fn may_read_stored(&self, name: &Reference) -> Result<bool, String>;
}

pub(crate) struct Tenant {
    pub(crate) name: String,
    pub(crate) rules: Box<dyn ImageRules>,
}

pub(crate) fn forbidden(reason: String) -> BuildError {
    BuildError::new(ErrorKind::Forbidden, reason)
}

pub(crate) fn needs_admin(what: &str) -> BuildError {
    forbidden(format!("{what} needs the role admin"))
}

/// Returns the tenant's own form of a cache key.
pub(crate) fn scoped(tenant: Option<&Tenant>, key: String) -> String {
    match tenant {
        Some(tenant) => key::hash(&("tenant", &tenant.name, key)),
        None => key,
    }
}

/// Checks a tenant's `RUN`.
pub(crate) fn check_run(run: &Run, request: &Request) -> Result<()> {
    let privileges = [
        (!matches!(run.network.as_str(), "" | "none"), format!("building on the network {}", run.network)),
        (run.is_privileged, "RUN --security=insecure".to_owned()),
        (!run.devices.is_empty(), "RUN --device".to_owned()),
        (!request.get("cgroup-parent").is_empty(), "--cgroup-parent".to_owned()),
        (!request.get("ulimit").is_empty(), "--ulimit".to_owned()),
    ];
    privileges.iter().find(|(is_used, _)| *is_used).map_or(Ok(()), |(_, what)| Err(needs_admin(what)))
}
