//! Chooses the TLS keys, ACME challenges and files that a host's proxy gets.
//!
//! This data is sent in the form of ordinary secrets, because the proxy of every skep release understands that form.
//! The keys of ACME accounts and of certificate authorities never leave the managers.

use std::collections::BTreeSet;

use skep_model::SecretId;
use skep_model::containers::secret::Secret;
use skep_model::routing::certificate::{Certificate, Challenge};
use skep_model::routing::proxy::Purpose;
use skep_model::worker::assignment::AssignmentSet;
use skep_store::{Event, View};

use crate::routing::{Routing, identity_name, pod_calls, route_sets};

/// Returns the secrets that some proxy may need.
pub(super) fn all(view: &View) -> Vec<Secret> {
    let wrap = |purpose: Purpose, name: &str, text: &str| {
        Secret::for_proxy(SecretId::derived_from(&format!("{} {name}", purpose.name())), purpose, name, text)
    };
    let users = view.secrets().filter(|secret| secret.purpose().is_some_and(|purpose| !purpose.is_internal()));
    let issued = view.all::<Certificate>().filter_map(|stored| {
        let issued = stored.status.issued.as_ref()?;
        Some(wrap(if issued.is_identity() { Purpose::Identity } else { Purpose::Issued }, stored.name, &issued.bundle))
    });
    let challenges = view.all::<Challenge>().map(|stored| wrap(Purpose::Challenge, stored.name, &stored.spec.answer));
    users.map(|secret| (**secret).clone()).chain(route_sets::secrets(view)).chain(issued).chain(challenges).collect()
}

/// Adds those of `secrets` that the host of `set` needs.
pub(super) fn add(view: &View, routing: &Routing, secrets: &[Secret], is_manager: bool, set: &mut AssignmentSet) {
    if secrets.is_empty() {
        return;
    }
    let serves_dashboard_domain = is_manager && routing.dashboard.values().any(|domain| !domain.is_empty());
    let running = set.tasks.values().filter(|task| !task.status.state.is_terminal());
    let services = running.clone().filter_map(|task| view.service(&task.service_id));
    let mut identities: BTreeSet<String> = services.map(|service| identity_name(&service.spec.name)).collect();
    identities.extend(pod_calls::identity_names(running.filter_map(|task| task.identity())));
    // Only the leader changes DNS records.
    let dns_credentials = skep_routes::resolver::credential_secrets(&routing.settings);
    let needed = secrets.iter().filter(|secret| match secret.purpose() {
        None | Some(Purpose::Signer | Purpose::Failure) => false,
        Some(Purpose::Identity) => routing.is_on() && identities.contains(secret.subject()),
        Some(Purpose::File) => routing.is_on() && !dns_credentials.contains(&secret.name.as_str()),
        // A worker with the key for the dashboard's domain could collect passwords.
        Some(Purpose::Issued) if routing.is_dashboard_domain(secret.subject()) => serves_dashboard_domain,
        Some(Purpose::Certificate | Purpose::DefaultCertificate | Purpose::Issued | Purpose::Challenge) => {
            routing.has_public_routes() || serves_dashboard_domain
        }
    });
    set.secrets.extend(needed.map(|secret| (secret.id.clone(), secret.clone())));
}

/// Whether the event is about a resource that proxies get.
pub(super) fn depend_on(event: &Event) -> bool {
    event.is_about::<Certificate>() || event.is_about::<Challenge>()
}
