//! The environment variables of nginx-proxy (`VIRTUAL_HOST`) and dockercloud/haproxy (`SERVICE_PORTS`).

use skep_model::proxy::RoutedService;

use super::site::{Site, any_of};
use crate::Result;
use crate::options::Options;
use crate::settings::DEFAULT;

const PRIVATE_NETWORKS: &str = "127.0.0.0/8,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,::1,fc00::/7";

pub(super) fn sites(service: &RoutedService, variables: &mut Options) -> Vec<Result<Site>> {
    let mut hosts = variables.words("virtual_host");
    if hosts.is_empty() && variables.contains("service_ports") {
        hosts.push("*".to_owned());
    }
    let certified = variables.words("letsencrypt_host");
    let mut unread = variables.clone();
    let site = |host: &String| {
        unread = variables.clone();
        site(service, host, certified.contains(host), &mut unread)
    };
    let sites = hosts.iter().map(site).collect();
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
        site.conditions.push(any_of("PathPrefix", [&*prefix]));
        if let Some(destination) = variables.text("virtual_dest") {
            site.add("replacepathregex.regex", &format!("^{}/?", regex::escape(&prefix)));
            site.add("replacepathregex.replacement", &destination);
        }
    }
    Ok(site)
}
