//! Turns the domains of a template into routes below the user's domain, and the routes into labels.

use std::collections::BTreeMap;

use skep_model::routing::proxy::HTTP_LABEL;

use crate::Result;
use crate::config::Domain;
use crate::values::{Place, Section, Values, host_label};

const MAX_HOST_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

pub(crate) struct Route<'a> {
    pub(crate) host: String,
    pub(crate) wanted: &'a Domain,
}

impl Route<'_> {
    pub(crate) fn url(&self) -> String {
        format!("https://{}{}", self.host, self.wanted.path)
    }
}

pub(crate) fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '-'))
    };
    text.len() <= MAX_HOST_BYTES && text.split('.').all(is_label)
}

/// Gives each domain of the template a host that is `domain` or below it.
///
/// A template may name a host that is not, such as `api-${domain}` or a fixed host. The user may not own that host, so
/// the route gets `domain` if that is free, and otherwise a name after its service.
pub(crate) fn choose<'a>(domains: &'a [Domain], domain: &str, values: &mut Values<'a>) -> Result<Vec<Route<'a>>> {
    // By the catalogue's custom, this variable is the main site, which need not come first.
    if domains.iter().any(|wanted| wanted.host.contains("${main_domain}")) {
        values.get(Section::Variables, "main_domain")?;
    }
    let mut hosts = Vec::new();
    for wanted in domains {
        let host = values.expand(&wanted.host, Place::Value)?;
        let is_own = host == domain || host.ends_with(&format!(".{domain}"));
        hosts.push(Some(host).filter(|host| is_own && is_host(host) && !values.has_secret(host)));
    }
    let mut routes: Vec<Route<'a>> = Vec::new();
    for (wanted, host) in domains.iter().zip(&hosts) {
        let service = host_label(&wanted.service);
        let others = [domain.to_owned(), format!("{service}.{domain}"), format!("{service}-{}.{domain}", wanted.port)];
        let unclaimed = others.into_iter().filter(|other| !hosts.iter().flatten().any(|host| host == other));
        let is_free = |host: &String| !routes.iter().any(|it| it.host == *host && it.wanted.path == wanted.path);
        let host = host.clone().into_iter().chain(unclaimed).find(is_free);
        let host = host.ok_or_else(|| format!("it has the same domain several times for {}", wanted.service))?;
        routes.push(Route { host, wanted });
    }
    Ok(routes)
}

/// Returns the labels of a service. `skep.http` has one port and strips no path, so other routes get Traefik's labels.
pub(crate) fn labels(routes: &[Route<'_>], service: &str) -> BTreeMap<String, String> {
    let own = Vec::from_iter(routes.iter().filter(|route| route.wanted.service == service));
    let port = own.iter().find(|route| !route.wanted.strips_path).map(|route| route.wanted.port);
    let (short, long): (Vec<_>, Vec<_>) =
        own.into_iter().partition(|route| !route.wanted.strips_path && Some(route.wanted.port) == port);
    let mut labels = BTreeMap::from_iter(long.into_iter().flat_map(traefik_labels));
    if let Some(port) = port {
        labels.insert(HTTP_LABEL.to_owned(), Vec::from_iter(short.into_iter().map(Route::url)).join(","));
        labels.insert(format!("{HTTP_LABEL}.port"), port.to_string());
    }
    labels
}

fn traefik_labels(Route { host, wanted }: &Route<'_>) -> Vec<(String, String)> {
    let path = &wanted.path;
    // The names of routers count for the whole swarm, as domains do.
    let name = format!("{host}{path}").replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    let rule = match path.as_str() {
        "" => format!("Host(`{host}`)"),
        _ => format!("Host(`{host}`) && PathPrefix(`{path}`)"),
    };
    let mut labels = vec![
        (format!("services.{name}.loadbalancer.server.port"), wanted.port.to_string()),
        (format!("routers.{name}.rule"), rule.clone()),
        (format!("routers.{name}.service"), name.clone()),
        (format!("routers.{name}.entrypoints"), "websecure".to_owned()),
        (format!("routers.{name}.tls.certresolver"), "default".to_owned()),
        (format!("routers.{name}-http.rule"), rule),
        (format!("routers.{name}-http.service"), name.clone()),
        (format!("routers.{name}-http.entrypoints"), "web".to_owned()),
        (format!("routers.{name}-http.middlewares"), format!("{name}-https")),
        (format!("middlewares.{name}-https.redirectscheme.scheme"), "https".to_owned()),
    ];
    if wanted.strips_path {
        labels.push((format!("routers.{name}.middlewares"), format!("{name}-strip")));
        labels.push((format!("middlewares.{name}-strip.stripprefix.prefixes"), path.clone()));
    }
    let labels = labels.into_iter().map(|(key, value)| (format!("traefik.http.{key}"), value));
    labels.chain([("traefik.enable".to_owned(), "true".to_owned())]).collect()
}

/// Turns `http://HOST` into `https://HOST`, and `ws://HOST` into `wss://HOST`. Dokploy begins with plain HTTP, and an
/// application that links to it behind HTTPS shows broken pages. A URL with a port does not lead to the proxy.
pub(crate) fn with_https(text: &str, host: &str) -> String {
    let mut text = text.to_owned();
    for (plain, secure) in [("http", "https"), ("ws", "wss")] {
        let url = format!("{plain}://{host}");
        let mut pieces = text.split(&url);
        let mut changed = pieces.next().unwrap_or_default().to_owned();
        for after in pieces {
            let goes_on = after.starts_with(|next: char| next.is_ascii_alphanumeric() || ".-:".contains(next));
            changed.extend([if goes_on { plain } else { secure }, "://", host, after]);
        }
        text = changed;
    }
    text
}
