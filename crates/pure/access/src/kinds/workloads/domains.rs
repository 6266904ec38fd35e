//! Refuses a service whose routes in skep's reverse proxy would take requests away from a service of another stack, or
//! order a certificate from an authority that was not meant. An update is still accepted if the service had the same
//! fault before.

use skep_model::STACK_LABEL;
use skep_model::deploys::stack::Stack;
use skep_model::monitoring::verdict::{SHARE_LABEL, TAKE_LABEL};
use skep_model::routing::proxy::{HTTP_LABEL, ProxySettings};
use skep_model::services::service::ServiceSpec;
use skep_routes::claims::Claims;
use skep_routes::selection::{is_other_proxy, may_have_routes};
use skep_routes::settings::Settings;
use skep_store::View;

use crate::denied::{Denied, Result};

pub(crate) fn check(view: &View, spec: &ServiceSpec) -> Result<()> {
    check_other_proxy(view, spec)?;
    if !may_have_routes(spec) || spec.mode.is_job() {
        return Ok(());
    }
    let settings = Settings::parse(&view.only::<ProxySettings>().0, &skep_routes::Files::new());
    let wanted = Claims::of(spec, &settings);
    let live = view.service_named(&spec.name).map(|service| &service.spec);
    let doubt_in = |claims: &Claims| {
        claims.doubtful_resolver(&settings).map(|(unknown, other)| {
        format!(
            "there is no certificate resolver {unknown}, and this swarm has several authorities. Name {other}, or name \
             default if the domain may appear in a public certificate"
        )
    })
    };
    if let Some(text) = doubt_in(&wanted)
        && live.and_then(|live| doubt_in(&Claims::of(live, &settings))).as_ref() != Some(&text)
    {
        return Err(Denied::BadRequest(text));
    }
    let coming = view.all::<Stack>().filter_map(|stack| view.coming_revision(stack.name));
    let coming = coming.flat_map(|revision| revision.content.services.values().map(|entry| &entry.spec));
    for other in view.services().map(|service| &service.spec).chain(coming) {
        if other.name == spec.name
            || other.labels.get(STACK_LABEL) == spec.labels.get(STACK_LABEL)
            || !wanted.may_clash_with(other)
        {
            continue;
        }
        let held = Claims::of(other, &settings);
        let refusal = |spec: &ServiceSpec| refusal(spec, &Claims::of(spec, &settings), other, &held);
        if let Some(text) = refusal(spec)
            && live.and_then(refusal).as_ref() != Some(&text)
        {
            return Err(Denied::BadRequest(text));
        }
    }
    Ok(())
}

/// Refuses the first other proxy if it cannot serve the sites of skep's own, which by default is off beside it.
fn check_other_proxy(view: &View, spec: &ServiceSpec) -> Result<()> {
    let live = || view.services().map(|service| &service.spec);
    if !is_other_proxy(spec) || live().any(is_other_proxy) {
        return Ok(());
    }
    let settings = Settings::parse(&view.only::<ProxySettings>().0, &skep_routes::Files::new());
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let is_on_host = spec.networks().iter().any(|network| network.target == "host");
    let has_web_port = is_on_host || ports.any(|port| [80, 443].contains(&port.published_port));
    let is_stranded = |site: &&ServiceSpec| {
        site.labels.get(STACK_LABEL) != spec.labels.get(STACK_LABEL)
            && (!has_web_port || site.labels.contains_key(HTTP_LABEL))
            && Claims::of(site, &settings).hosts().next().is_some()
    };
    match live().filter(|site| settings.enabled.is_none() && may_have_routes(site)).find(is_stranded) {
        Some(site) => Err(Denied::BadRequest(format!(
            "{} is a proxy, so skep's own would switch off, and {} would lose its domains. Choose first: \
             `skep settings set proxy.enabled=true` runs both, on different ports, and `=false` leaves all sites to {0}",
            spec.name, site.name
        ))),
        None => Ok(()),
    }
}

fn refusal(spec: &ServiceSpec, wanted: &Claims, other: &ServiceSpec, held: &Claims) -> Option<String> {
    use skep_routes::claims::{names, owner};

    let (name, holder) = (&other.name, owner(other));
    if names(spec, SHARE_LABEL, other) || names(other, SHARE_LABEL, spec) {
        return None;
    }
    let Some(clash) = wanted.clash(held) else {
        let page = wanted.page_taken_from(held)?;
        return Some(format!(
            "{page} belongs to the service {name}, and a route of {} would take it. Choose another domain, or add the \
             label {SHARE_LABEL}={holder} if that is meant. A Traefik router without a Host can also get the priority 1",
            spec.name
        ));
    };
    match (names(spec, TAKE_LABEL, other), names(other, TAKE_LABEL, spec)) {
        (true, true) => Some(format!("{name} has taken {clash}: remove its label {TAKE_LABEL} first")),
        (true, false) if wanted.covers(held) => None,
        (false, true) if held.covers(wanted) => None,
        (true, false) => {
            Some(format!("{name} has further domains, and only all can be taken: remove {clash} from it first"))
        }
        // Another copy of the project would put a stack with empty volumes behind the domain.
        (false, _) if wanted.covers(held) && spec.short_name() == other.short_name() && holder != name => {
            Some(format!(
                "{clash} belongs to the service {name}. If this is the same project, deploy it with -p {holder}. Else choose \
             another, or take it with the label {TAKE_LABEL}={holder}"
            ))
        }
        (false, _) if wanted.covers(held) => Some(format!(
            "{clash} belongs to the service {name}. Choose another, or take it with the label {TAKE_LABEL}={holder}"
        )),
        (false, _) => Some(format!(
            "{clash} belongs to the service {name}. Choose another, or add the label {SHARE_LABEL}={holder} if both \
             are meant to have it"
        )),
    }
}
