//! Creates, replaces and removes any *resource*, which is an object of skep's own in the swarm's state, such as an
//! account or a quota. Only an admin may use these generic writes.

use skep_model::admin::access::{Token, check_name};
use skep_model::resource::{Resource, ResourceKey};
use skep_store::{Change, Refused};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::kinds::identities::leavers::stopped_branches;
use crate::request::Request;

/// Creates a resource, or replaces it with its status.
pub(crate) fn put(request: &Request<'_>, resource: &Resource) -> Result<Admitted> {
    check_name(&resource.name).map_err(|invalid| Denied::BadRequest(invalid.0))?;
    Ok(request.admit(vec![request.view.put(resource.clone())]))
}

pub(crate) fn remove(request: &Request<'_>, key: &ResourceKey) -> Result<Admitted> {
    let missing = || Denied::Store(Refused::NotFound { kind: key.kind.clone(), id: key.name.clone() });
    let version = request.view.resource(key).ok_or_else(missing)?.meta.version;
    let is_token = *key == ResourceKey::of::<Token>(&key.name);
    let stopped = if is_token { stopped_branches(request.view, None, &[key.name.as_str()]) } else { Vec::new() };
    Ok(request.admit(vec![Change::Delete { key: key.clone(), version }]).warning(stopped))
}
