//! Translates the environment variables of nginx-proxy (`VIRTUAL_HOST`) and dockercloud/haproxy (`SERVICE_PORTS`) to
//! routes.

use skep_model::Labels;
use skep_model::routing::proxy::RoutedService;

use super::multiports;
use super::site::{Site, any_of};
use crate::Result;
use crate::options::Options;
use crate::settings::DEFAULT;

const PRIVATE_NETWORKS: &str = "127.0.0.0/8,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,::1,fc00::/7";
/// Priority that is higher than the length of any rule with a host and a prefix.
const ABOVE_PREFIXES: usize = 10_000;

pub(super) fn sites(service: &RoutedService, variables: &mut Options) -> Vec<Result<Site>> {
    let mut hosts = variables.words("virtual_host");
    if hosts.is_empty() && variables.contains("service_ports") {
        hosts.push("*".to_owned());
    }
    let mut targets: Vec<_> = hosts.into_iter().map(|host| (host, Labels::new())).collect();
    if let Some(text) = variables.text("virtual_host_multiports") {
        // nginx-proxy ignores the other variables beside this one.
        for name in ["virtual_port", "virtual_proto", "virtual_path", "virtual_dest"] {
            variables.text(name);
        }
        targets = match multiports::read(&text) {
            Ok(targets) => targets,
            Err(problem) => return vec![Err(format!("VIRTUAL_HOST_MULTIPORTS: {problem}"))],
        };
    }
    let certified = variables.words("letsencrypt_host");
    let mut unread = variables.clone();
    let site = |(host, own): &(String, Labels)| {
        unread = variables.clone();
        own.iter().for_each(|(name, value)| unread.set(name, value));
        site(service, host, certified.contains(host), &mut unread)
    };
    let sites = targets.iter().map(site).collect();
    *variables = unread;
    sites
}

fn site(service: &RoutedService, url: &str, is_certified: bool, variables: &mut Options) -> Result<Site> {
    if variables.text("http_basic_auth").is_some() {
        return Err("HTTP_BASIC_AUTH is not supported; use the middleware basicauth".to_owned());
    }
    let virtual_port = variables.get("virtual_port")?;
    let service_port = variables.with("service_ports", |text| text.trim_matches('"').parse())?;
    let mut site = Site::new(virtual_port.or(service_port).or(service.port));
    let schemes = [("http", "http"), ("https", "https"), ("grpc", "h2c"), ("grpcs", "https")];
    if let Some(scheme) = variables.choice("virtual_proto", &schemes)? {
        site.balancer.push(("server.scheme", scheme.to_owned()));
    }
    if variables.choice("network_access", &[("internal", true), ("external", false)])? == Some(true) {
        site.add("ipallowlist.sourcerange", PRIVATE_NETWORKS);
    }

    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let methods = ["redirect", "noredirect", "nohttp", "nohttps"].map(|name| (name, name));
    let method = variables.choice("https_method", &methods)?;
    let is_forced = variables.text("force_ssl").is_some();
    site.redirects = is_forced || method.map_or(is_certified, |method| method == "redirect");
    site.serves_http = method != Some("nohttp") && (site.redirects || !["https", "wss"].contains(&scheme));
    site.serves_https = method != Some("nohttps");
    site.resolver = is_certified.then(|| DEFAULT.to_owned());

    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let glob = |text| format!("^{}$", regex::escape(text).replace(r"\*", ".*"));
    site.conditions.push(match host.strip_prefix('~') {
        Some(regex) => any_of("HostRegexp", [regex]),
        None if host.contains('*') => any_of("HostRegexp", [&*glob(host)]),
        None => any_of("Host", [host.trim_end_matches(":80").trim_end_matches(":443")]),
    });
    site.conditions.extend((!path.is_empty()).then(|| any_of("PathRegexp", [&*glob(path)])));
    let prefix = variables.text("virtual_path").unwrap_or_default();
    site.pool = Some(format!("{url}{prefix}"));
    // Exact names win over patterns, although their rules are shorter.
    site.priority = host.contains(['*', '~']).then(|| (rest.len() + prefix.len()).to_string());
    if !prefix.is_empty() {
        locate(&mut site, &prefix, variables.text("virtual_dest"))?;
    }
    Ok(site)
}

/// Applies `VIRTUAL_PATH`, which is a `location` of nginx, and `VIRTUAL_DEST`, which takes the path's place.
fn locate(site: &mut Site, location: &str, destination: Option<String>) -> Result<()> {
    let operator = ["~*", "~", "^~", "="].into_iter().find(|operator| location.starts_with(operator)).unwrap_or("");
    let path = location[operator.len()..].trim();
    site.conditions.push(match operator {
        "~" | "~*" if destination.is_some() => {
            return Err("VIRTUAL_DEST needs a VIRTUAL_PATH that is no regular expression".to_owned());
        }
        "~" => any_of("PathRegexp", [path]),
        "~*" => any_of("PathRegexp", [&*format!("(?i){path}")]),
        "=" => any_of("Path", [path]),
        _ => any_of("PathPrefix", [path]),
    });
    // nginx prefers an exact path to a regular expression, and that to a prefix.
    if let Some(rank) = ["~*", "~", "="].iter().position(|own| *own == operator) {
        site.priority.get_or_insert((ABOVE_PREFIXES + rank).to_string());
    }
    if let Some(destination) = destination {
        // nginx would send two slashes in a row.
        let doubled_slash = if destination.ends_with('/') { "/?" } else { "" };
        site.add("replacepathregex.regex", &format!("^{}{doubled_slash}", regex::escape(path)));
        site.add("replacepathregex.replacement", &destination.replace('$', "$$"));
    }
    Ok(())
}
