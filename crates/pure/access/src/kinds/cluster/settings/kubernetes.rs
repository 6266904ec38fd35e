//! Creates the pod network and the signing key for service accounts when the setting `kubernetes.enabled` is switched
//! on. Both stay when the setting is switched off, because workloads go on running.

use skep_model::admin::settings::{KUBERNETES_ENABLED, Settings};
use skep_model::containers::secret::SecretBytes;
use skep_model::kubernetes::POD_NETWORK;
use skep_model::kubernetes::rbac::AccountKey;
use skep_model::kubernetes::services::pod_network_spec;
use skep_model::resource::{ONLY, Resource};
use skep_model::{Labels, NetworkId};
use skep_store::{Change, Format};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::kinds::cluster::networks::new_network;
use crate::request::Request;

/// Completes the batch that stores `settings`.
pub(super) fn follow(request: &Request<'_>, settings: &Settings, mut admitted: Admitted) -> Result<Admitted> {
    let view = request.view;
    if !settings.is_on(KUBERNETES_ENABLED) {
        return Ok(admitted);
    }
    let is_first_time = view.get::<AccountKey>(ONLY).is_none();
    if is_first_time {
        let key = request.facts.manager_key;
        admitted.batch.changes.push(view.put(Resource::new(ONLY, AccountKey(SecretBytes(key.to_vec())))));
    }
    if view.find_network(POD_NETWORK).is_err() {
        let subnets = view.networks().filter_map(|network| Some(network.allocation.as_ref()?.subnet));
        let hosts = view.nodes().filter_map(|node| Some(node.status.vtep()?.into()));
        let spec = pod_network_spec(&Vec::from_iter(subnets.chain(hosts))).ok_or_else(|| {
            Denied::precondition("pods need a free /16 in 10.0.0.0/8: remove a network that covers one")
        })?;
        let network = new_network(request, NetworkId::from_bits(request.facts.id), &spec, &Labels::new())?;
        admitted.batch.changes.push(Change::CreateNetwork(Box::new(network)));
    } else if is_first_time {
        let key = KUBERNETES_ENABLED.key;
        return Err(Denied::precondition(format!(
            "{key} makes a network named {POD_NETWORK}: remove the one that has this name"
        )));
    }
    admitted.batch = admitted.batch.needing_on_workers(Format::RESOURCES);
    Ok(admitted)
}
