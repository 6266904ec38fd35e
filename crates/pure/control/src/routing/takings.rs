//! Decides when the reverse proxy switches a domain from one service (the *giver*) to another (the *taker*).
//!
//! The taker asks for the giver's domains with a label. The giver keeps the domains until the taker is up.

use skep_model::ServiceId;
use skep_model::monitoring::verdict::TAKE_LABEL;
use skep_model::routing::proxy::ProxySettings;
use skep_model::services::service::Service;
use skep_routes::Files;
use skep_routes::claims::{self, Claims};
use skep_routes::settings::Settings;
use skep_store::View;
use std::sync::Arc;

pub(crate) struct Taking {
    pub(crate) giver: ServiceId,
    pub(crate) taker: ServiceId,
    /// False until the taker has answered. The giver keeps its routes meanwhile, and the taker has none.
    pub(crate) is_done: bool,
}

pub(crate) fn all(view: &View) -> Arc<Vec<Taking>> {
    view.derived(|view| {
        let claims_of = |spec| Claims::of(spec, &Settings::parse(&view.only::<ProxySettings>().0, &Files::new()));
        let mut takings = Vec::new();
        for taker in view.services().filter(|service| service.spec.labels.contains_key(TAKE_LABEL)) {
            let is_done = if crate::census::is_visited(view, taker) {
                view.verdict(&taker.id).is_some_and(|verdict| verdict.has_served)
            } else {
                view.tasks_of_service(&taker.id).any(|task| task.ran_since.is_some())
            };
            let givers = view.services().filter(|giver| {
                claims::names(&taker.spec, TAKE_LABEL, &giver.spec)
                    && claims_of(&taker.spec).covers(&claims_of(&giver.spec))
            });
            takings.extend(givers.map(|giver| Taking { giver: giver.id.clone(), taker: taker.id.clone(), is_done }));
        }
        takings
    })
}

/// Returns the service that has taken all domains of this one.
pub fn taker<'a>(view: &'a View, giver: &Service) -> Option<&'a Arc<Service>> {
    view.service(&all(view).iter().find(|taking| taking.is_done && taking.giver == giver.id)?.taker)
}

/// Returns the service whose domains this one waits for.
pub(crate) fn awaited_giver(view: &View, taker: &Service) -> Option<ServiceId> {
    all(view).iter().find(|taking| !taking.is_done && taking.taker == taker.id).map(|taking| taking.giver.clone())
}

/// Returns the service whose domains this one takes, or has taken.
pub(crate) fn giver<'a>(view: &'a View, taker: &Service) -> Option<&'a Arc<Service>> {
    view.service(&all(view).iter().find(|taking| taking.taker == taker.id)?.giver)
}
