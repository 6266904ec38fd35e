//! Creates the keys of the encrypted tunnel between hosts when the setting `network.anywhere` is switched on, and
//! removes them when it is switched off. That setting supports hosts behind NAT.

use skep_model::admin::settings::{NETWORK_ANYWHERE, Settings};
use skep_model::containers::secret::SecretBytes;
use skep_model::networking::anywhere::{HOSTS_VNI, TunnelKeys};
use skep_model::networking::network::NetworkKeys;
use skep_model::nodes::kernel;
use skep_model::nodes::node::NodeState;
use skep_model::resource::{ONLY, Resource};
use skep_store::{Format, View};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

/// Completes the batch that stores `settings`.
pub(super) fn follow(request: &Request<'_>, settings: &Settings, mut admitted: Admitted) -> Result<Admitted> {
    let view = request.view;
    if !settings.is_on(NETWORK_ANYWHERE) {
        admitted.batch.changes.extend(view.delete::<TunnelKeys>(ONLY));
    } else if view.get::<TunnelKeys>(ONLY).is_none() {
        check(view)?;
        let [current, next] = request.facts.keys.map(|key| SecretBytes(key.to_vec()));
        let keys = TunnelKeys(NetworkKeys::new(current, next, request.facts.now));
        admitted.batch.changes.push(view.put(Resource::new(ONLY, keys)));
        // An older host would go on with VXLAN, and reach nobody.
        admitted.batch = admitted.batch.needing_on_workers(Format::RESOURCES);
    }
    Ok(admitted)
}

fn check(view: &View) -> Result<()> {
    let key = NETWORK_ANYWHERE.key;
    let mut hosts = view.nodes().filter(|node| node.status.state != NodeState::Down).map(|node| &node.description);
    if let Some(host) = hosts.find(|host| kernel::lacks(&host.engine_labels, kernel::TUN)) {
        let name = &host.hostname;
        return Err(Denied::precondition(format!(
            "{key} needs /dev/net/tun on every host: run `modprobe tun` on {name}"
        )));
    }
    if let Some(network) = view.networks().find(|network| network.spec.vxlan_id() == Ok(Some(HOSTS_VNI))) {
        let name = &network.spec.name;
        return Err(Denied::precondition(format!(
            "{key} needs the VXLAN id {HOSTS_VNI}: create network {name} again with another one"
        )));
    }
    Ok(())
}
