//! Gives this host's outgoing requests the swarm's setting `trusted-ca`.

use std::sync::Arc;

use skep_model::settings::TRUSTED_CA;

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
    member.spawn(Box::pin(async move {
        let _forget = Forget;
        while assignments.changed().await.is_ok() {
            let newest = assignments.borrow_and_update();
            let authorities = newest.as_ref().and_then(|newest| newest.set.settings.get(TRUSTED_CA.key));
            skep_outbound::set_trusted_ca(authorities.map_or("", String::as_str));
        }
    }));
}
