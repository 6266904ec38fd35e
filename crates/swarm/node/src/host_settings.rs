//! Applies two of the swarm's settings on this host.
//!
//! The host trusts the CA certificates in the setting `trusted-ca`. While the Kubernetes API is switched on, the host
//! also listens on the kubelet's port.

use std::sync::Arc;

use skep_model::admin::settings::{KUBERNETES_PORT, TRUSTED_CA};

use crate::kubelet_port::KubeletPort;
use crate::member::Member;

/// Takes the swarm's authorities away when the host is no member any more.
struct Forget;

impl Drop for Forget {
    fn drop(&mut self) {
        skep_outbound::set_trusted_ca("");
    }
}

/// Follows the assignments until the member stops.
pub(crate) fn follow(member: &Arc<Member>) {
    let mut assignments = member.assignments();
    assignments.mark_changed();
    let owner = Arc::downgrade(member);
    member.spawn(Box::pin(async move {
        let _forget = Forget;
        let mut kubelet: Option<KubeletPort> = None;
        while assignments.changed().await.is_ok() {
            let newest = assignments.borrow_and_update();
            let value = |key: &str| newest.as_ref().and_then(|newest| newest.set.settings.get(key));
            skep_outbound::set_trusted_ca(value(TRUSTED_CA.key).map_or("", String::as_str));
            let api_port = value(KUBERNETES_PORT.key).and_then(|port| port.parse().ok());
            if api_port != kubelet.as_ref().map(|open| open.api_port) {
                kubelet = api_port.map(|port| KubeletPort::open(owner.clone(), port));
            }
        }
    }));
}
