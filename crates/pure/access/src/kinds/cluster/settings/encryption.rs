//! Creates the encryption keys of all overlays when the setting `network.encryption` is switched on, and removes them
//! when it is switched off.

use skep_model::admin::settings::{NETWORK_ENCRYPTION, Settings};
use skep_model::containers::secret::SecretBytes;
use skep_model::networking::encryption::{ALWAYS, OFF, OverlayEncryption};
use skep_model::networking::network::NetworkKeys;
use skep_model::resource::{ONLY, Resource};
use skep_store::Change;

use crate::request::Request;

pub(super) fn follow(request: &Request<'_>, settings: &Settings) -> Option<Change> {
    let view = request.view;
    let is_always = match settings.text(NETWORK_ENCRYPTION) {
        OFF => return view.delete::<OverlayEncryption>(ONLY),
        value => value == ALWAYS,
    };
    let keys = match view.get::<OverlayEncryption>(ONLY) {
        Some(stored) if stored.spec.is_always == is_always => return None,
        Some(stored) => stored.spec.keys.clone(),
        None => {
            let [current, next] = request.facts.keys.map(|key| SecretBytes(key.to_vec()));
            NetworkKeys::new(current, next, request.facts.now)
        }
    };
    Some(view.put(Resource::new(ONLY, OverlayEncryption { keys, is_always })))
}
