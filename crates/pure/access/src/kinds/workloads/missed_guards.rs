//! Refuses a service whose reverse proxy labels define a protection (a password, an allow-list or forward
//! authentication) but still let requests reach the service without it.
//!
//! A service that already runs with such a gap only gets a warning, so that it can still be scaled and updated.
//!
//! It also refuses a middleware that would take the place of one that another stack relies on, and a service
//! that would take a protected domain over without a protection.

use std::collections::BTreeMap;

use skep_model::STACK_LABEL;
use skep_model::monitoring::verdict::TAKE_LABEL;
use skep_model::routing::proxy::ProxySettings;
use skep_model::services::service::ServiceSpec;
use skep_routes::claims::{self, Claims};
use skep_routes::missed_guards::{Middlewares, may_have_guards};
use skep_routes::selection::is_other_proxy;
use skep_routes::settings::Settings;
use skep_store::View;

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};

pub(crate) fn enforce(view: &View, admitted: Admitted) -> Result<Admitted> {
    let written = Vec::from_iter(admitted.written_specs());
    if !written.iter().any(|spec| may_have_guards(spec) || spec.labels.contains_key(TAKE_LABEL)) {
        return Ok(admitted);
    }
    let live = || view.services().map(|service| &service.spec);
    let coming = BTreeMap::from_iter(live().chain(written.iter().copied()).map(|spec| (&spec.name, spec)));
    let settings = view.only::<ProxySettings>().0;
    if !serves_routes(view, &settings, coming.values().copied()) {
        return Ok(admitted);
    }
    let (before, after) = (Middlewares::new(&settings, live()), Middlewares::new(&settings, coming.into_values()));
    // `docker stack deploy` sends its services one by one, and a revision has them all.
    let is_whole_stack = admitted.revisions().next().is_some();
    let mut warnings = Vec::new();
    for spec in written {
        if let Some(text) = after.names().displaced_by(spec, before.names()) {
            return Err(Denied::BadRequest(text));
        }
        let known =
            view.service_named(&spec.name).map(|live| before.names().borrowed_by(&live.spec)).unwrap_or_default();
        for loan in after.names().borrowed_by(spec).into_iter().filter(|loan| !known.contains(loan)) {
            if loan.is_ambiguous && is_whole_stack {
                return Err(Denied::BadRequest(loan.says));
            }
            warnings.push(loan.says);
        }
        let mut givers = live().filter(|other| takes_domains(&settings, spec, other));
        if let Some(giver) = givers.find(|giver| !before.guarded_ports(giver).is_empty())
            && after.guarded_ports(spec).is_empty()
        {
            return Err(Denied::BadRequest(format!(
                "the service {0} would take the domains of {1} without their password or allow-list. Give it the \
                 middlewares of {1}, or remove them from {1} first",
                spec.name, giver.name
            )));
        }
        let Some(missed) = after.missed_guard(spec) else { continue };
        let text = format!("in the service {}, {}. {}", spec.name, missed.says, missed.advice);
        let earlier = view.service_named(&spec.name).and_then(|service| before.missed_guard(&service.spec));
        let is_new = earlier.is_none_or(|earlier| earlier.says != missed.says);
        if is_new && (missed.is_certain || is_whole_stack || !spec.labels.contains_key(STACK_LABEL)) {
            return Err(Denied::BadRequest(text));
        }
        warnings.push(text);
    }
    warnings.dedup();
    Ok(admitted.warning(warnings))
}

fn takes_domains(settings: &skep_model::Labels, taker: &ServiceSpec, other: &ServiceSpec) -> bool {
    let claims_of = |spec| Claims::of(spec, &Settings::parse(settings, &skep_routes::Files::new()));
    claims::names(taker, TAKE_LABEL, other) && claims_of(taker).covers(&claims_of(other))
}

/// Another proxy has settings that skep does not know, such as a redirect of all plain HTTP.
fn serves_routes<'a>(
    view: &View,
    settings: &skep_model::Labels,
    mut specs: impl Iterator<Item = &'a ServiceSpec>,
) -> bool {
    Settings::parse(settings, &skep_routes::Files::new()).enabled.unwrap_or_else(|| {
        let mut containers = view.nodes().flat_map(|node| &node.description.containers);
        !specs.any(is_other_proxy) && !containers.any(|container| container.is_other_proxy)
    })
}
