//! The URLs at which the proxy serves services.

use std::collections::{BTreeMap, BTreeSet};

use skep_control::routing::Routing;
use skep_routes::config::{Config, Router, Traffic};
use skep_store::View;

/// Returns the URLs of services by their names. A host that has HTTPS is listed only with that.
pub fn sites(view: &View) -> BTreeMap<String, BTreeSet<String>> {
    let routing = Routing::of(view);
    let config = routing.config(view);
    let mut routers = Vec::from_iter(&config.routers);
    routers.sort_by_key(|router| (&router.owner, &router.rule_text, rank(config, router)));
    routers.dedup_by(|next, first| next.owner == first.owner && next.rule_text == first.rule_text);
    let mut sites: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for router in routers {
        sites.entry(router.owner.clone()).or_default().extend(url(config, router));
    }
    sites
}

/// HTTPS comes first, and its usual port: a router with TLS and without entry points is on all ports.
pub(crate) fn rank(config: &Config, router: &Router) -> (bool, bool) {
    let port = config.settings.entry_points.get(&router.entry_point).map(|listen| listen.address.port());
    (router.traffic != Traffic::Https, port != Some(443))
}

pub(crate) fn url(config: &Config, router: &Router) -> Option<String> {
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-');
    let host =
        router.rule.hosts().find(|host| host.starts_with(char::is_alphanumeric) && host.chars().all(is_in_name))?;
    let port = config.settings.entry_points.get(&router.entry_point)?.address.port();
    match (router.traffic, port) {
        (Traffic::Https, 443) => Some(format!("https://{host}")),
        (Traffic::Https, _) => Some(format!("https://{host}:{port}")),
        (Traffic::Http, 80) => Some(format!("http://{host}")),
        (Traffic::Http, _) => Some(format!("http://{host}:{port}")),
        (Traffic::Tcp | Traffic::Tls, _) => None,
    }
}

/// Same as [`url`], with the path of a route that serves only a part of its domain.
pub(crate) fn front_page(config: &Config, router: &Router) -> Option<String> {
    let url = url(config, router)?;
    let page = router.rule.front_pages().into_iter().find(|(host, _)| *host == domain_of(&url));
    let path = page.map_or("", |(_, path)| if path == "/" { "" } else { path });
    Some(format!("{url}{path}"))
}

/// `url` has no path.
pub(crate) fn domain_of(url: &str) -> &str {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest);
    authority.split_once(':').map_or(authority, |(domain, _)| domain)
}
