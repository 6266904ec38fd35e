//! Translates the labels of Traefik v1: `traefik.frontend.*` and `traefik.port`, also with a segment name, as in
//! `traefik.admin.port`.

use skep_model::routing::proxy::RoutedService;

use super::site::{Site, any_of};
use crate::Result;
use crate::options::Options;

/// Options of a frontend, with their names in v3.
const MIDDLEWARES: [(&str, &str); 12] = [
    ("whitelist.sourcerange", "ipallowlist.sourcerange"),
    ("whitelistsourcerange", "ipallowlist.sourcerange"),
    ("redirect.regex", "redirectregex.regex"),
    ("redirect.replacement", "redirectregex.replacement"),
    ("redirect.permanent", "redirectregex.permanent"),
    ("auth.basic", "basicauth.users"),
    ("auth.basic.users", "basicauth.users"),
    ("auth.basic.removeheader", "basicauth.removeheader"),
    ("auth.digest.users", "digestauth.users"),
    ("auth.forward.address", "forwardauth.address"),
    ("auth.forward.trustforwardheader", "forwardauth.trustforwardheader"),
    ("auth.forward.authresponseheaders", "forwardauth.authresponseheaders"),
];

pub(super) fn sites(service: &RoutedService, labels: &mut Options) -> Vec<Result<Site>> {
    let segments = labels.clone().split();
    let mut common = Site::new(service.port);
    let backend = labels.text("backend");
    // The proxy always takes the tasks in turn.
    labels.text("backend.loadbalancer.swarm");
    labels.text("backend.loadbalancer.method");
    common.balancer.extend(labels.text("weight").map(|weight| ("server.weight", weight)));
    for (old, new) in
        [("sticky", "sticky.cookie"), ("stickiness", "sticky.cookie"), ("stickiness.cookiename", "sticky.cookie.name")]
    {
        common.balancer.extend(labels.text(&format!("backend.loadbalancer.{old}")).map(|value| (new, value)));
    }
    let names = segments.iter().filter(|(_, segment)| segment.contains("frontend.rule") || segment.contains("port"));
    let mut prefixes: Vec<String> = names.map(|(name, _)| format!("{name}.")).collect();
    if prefixes.is_empty() && (labels.contains("frontend.rule") || labels.contains("port")) {
        prefixes.push(String::new());
    }
    if prefixes.is_empty() {
        return Vec::new();
    }
    let frontend = labels.section("frontend");
    let port = labels.text("port");
    let protocol = labels.text("protocol");
    let site = |prefix: &String| {
        let mut site = common.clone();
        let mut frontend = frontend.clone();
        site.pool = backend.as_ref().map(|name| format!("{prefix}{name}"));
        labels.map(&format!("{prefix}frontend")).into_iter().for_each(|(key, value)| frontend.set(&key, value));
        for (old, new, inherited) in [("port", "server.port", &port), ("protocol", "server.scheme", &protocol)] {
            let value = labels.text(&format!("{prefix}{old}")).or(inherited.clone());
            // WebSockets need no scheme of their own.
            let value = value.map(|value| value.strip_prefix("ws").map_or(value.clone(), |tls| format!("http{tls}")));
            site.balancer.extend(value.map(|value| (new, value)));
        }
        frontend.read(|frontend| read_frontend(frontend, &mut site)).map(|()| site)
    };
    prefixes.iter().map(site).collect()
}

fn read_frontend(options: &mut Options, site: &mut Site) -> Result<()> {
    site.priority = options.text("priority");
    site.balancer.extend(options.text("passhostheader").map(|value| ("passhostheader", value)));
    let both =
        [("http", (true, false)), ("https", (false, true)), ("http,https", (true, true)), ("https,http", (true, true))];
    let entry_points = options.words("entrypoints").join(",");
    options.set("entrypoints", entry_points);
    (site.serves_http, site.serves_https) = options.choice("entrypoints", &both)?.unwrap_or((true, true));
    site.redirects = options.choice("redirect.entrypoint", &[("https", ())])?.is_some();
    if !options.contains("redirect.regex") {
        options.flag("redirect.permanent")?;
    }
    for (old, new) in MIDDLEWARES {
        options.text(old).inspect(|value| site.add(new, value));
    }
    for (key, value) in options.map("headers") {
        if !["customrequestheaders", "customresponseheaders", "sslproxyheaders"].contains(&key.as_str()) {
            site.add(&format!("headers.{key}"), &value);
            continue;
        }
        for (name, value) in value.split("||").map(|pair| pair.split_once(':').unwrap_or((pair, ""))) {
            site.add(&format!("headers.{key}.{}", name.trim()), value);
        }
    }
    for part in options.required::<String>("rule")?.split(';').filter(|part| !part.trim().is_empty()) {
        let (function, values) =
            part.trim().split_once(':').ok_or_else(|| options.invalid("rule", "must look like Host:example.com"))?;
        match (function, values.trim().split_once(' ')) {
            ("AddPrefix", _) => site.add("addprefix.prefix", values),
            ("ReplacePath", _) => site.add("replacepath.path", values),
            ("ReplacePathRegex", Some((regex, replacement))) => {
                site.add("replacepathregex.regex", regex);
                site.add("replacepathregex.replacement", replacement);
            }
            _ => site.conditions.push(any_of(function.trim_end_matches("Strip"), values.split(','))),
        }
        if function.ends_with("Strip") {
            site.add("stripprefix.prefixes", values);
        }
    }
    Ok(())
}
