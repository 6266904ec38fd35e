//! Lists the services whose site is open although their proxy labels ask for a password, an IP allow-list or
//! forward-auth.
//!
//! skep now refuses such labels, but older releases accepted them.

use skep_control::routing::Routing;
use skep_model::monitoring::alerts::Problems;
use skep_routes::missed_guards::{Middlewares, MissedGuard, may_have_guards};
use skep_store::View;

/// Returns them by the names of their services.
pub(crate) fn find(view: &View) -> Vec<(&str, MissedGuard)> {
    let specs = || view.services().map(|service| &service.spec);
    if !specs().any(may_have_guards) {
        return Vec::new();
    }
    let routing = Routing::of(view);
    let middlewares = Middlewares::new(&routing.settings, specs());
    let is_served = |id| routing.services.get(id).is_some_and(|routed| !routed.labels.is_empty());
    let served = view.services().filter(|service| is_served(&service.id)).map(|service| &service.spec);
    served.filter_map(|spec| Some((spec.name.as_str(), middlewares.missed_guard(spec)?))).collect()
}

pub fn problems(view: &View) -> Problems {
    let found = find(view).into_iter().map(|(name, MissedGuard { says, advice, .. })| {
        (format!("guard-missed/{name}"), format!("In the service {name}, {says}. {advice}."))
    });
    found.collect()
}
