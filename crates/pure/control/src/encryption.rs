//! Decides when the setting `network.encryption` takes effect. Hosts never see the setting itself: the leader marks
//! each overlay network as encrypted when it sends the network to a host.

use skep_model::admin::settings::{NETWORK_ENCRYPTION, Settings};
use skep_model::networking::encryption::{OverlayEncryption, PUBLIC, is_public};
use skep_model::networking::network::{ENCRYPTED_OPTION, MTU_OPTION, NetworkKeys};
use skep_model::resource::{ONLY, Resource};
use skep_model::worker::assignment::AssignmentSet;
use skep_store::{Change, View};

/// Returns the changes that give a new swarm its default.
pub fn of_new_swarm(keys: NetworkKeys) -> [Change; 2] {
    let mut settings = Settings::default();
    settings.set(NETWORK_ENCRYPTION.key, Some(PUBLIC.to_owned())).expect("it is a value of this setting");
    [Resource::new(ONLY, settings), Resource::new(ONLY, OverlayEncryption { keys, is_always: false })]
        .map(|resource| Change::Put(Box::new(resource)))
}

/// Whether the swarm has several hosts, and one of them has a public address.
pub fn crosses_the_internet(view: &View) -> bool {
    struct Crosses(bool);
    let find = |view: &View| {
        let addresses = || view.nodes().filter_map(|node| node.status.vtep());
        Crosses(addresses().nth(1).is_some() && addresses().any(is_public))
    };
    view.derived(find).0
}

/// `network.anywhere` encrypts everything by itself.
pub(crate) fn in_force(view: &View) -> Option<&OverlayEncryption> {
    let encryption = view.get::<OverlayEncryption>(ONLY)?.spec;
    (!crate::anywhere::is_on(view) && (encryption.is_always || crosses_the_internet(view))).then_some(encryption)
}

/// Whether all overlays are encrypted, by either setting.
pub fn is_on(view: &View) -> bool {
    crate::anywhere::is_on(view) || in_force(view).is_some()
}

/// Whether this value of the setting would move the traffic between hosts to the tunnel's port.
pub fn begins_with(view: &View, value: &str) -> bool {
    !is_on(view)
        && (value == skep_model::networking::encryption::ALWAYS || (value == PUBLIC && crosses_the_internet(view)))
}

/// Marks the overlays of a node's assignments as encrypted. They keep their MTU, which running containers have.
pub(crate) fn apply(view: &View, set: &mut AssignmentSet) {
    let Some(encryption) = in_force(view) else { return };
    let narrowest_link = set.nodes.values().filter_map(|node| node.link_mtu).min();
    for network in
        set.networks.values_mut().filter(|network| !network.spec.is_node_local() && !network.spec.is_encrypted())
    {
        let mtu = network.spec.mtu(narrowest_link).to_string();
        network
            .spec
            .driver_options
            .extend([(MTU_OPTION.to_owned(), mtu), (ENCRYPTED_OPTION.to_owned(), String::new())]);
        network.keys = Some(encryption.keys_of(&network.id));
    }
}
