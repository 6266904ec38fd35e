//! Rewrites a stack's routes for a preview, which is a temporary copy of the stack, for example for a git branch.
//!
//! The preview gets its own host names. Paths and middlewares stay the same, so a protected page stays protected.
//!
//! Labels are copied only if they are known to be harmless. So whatever labels the branch has, the preview's routes
//! receive only requests for the preview's host names, and never lead to another stack.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::Labels;
use skep_model::routing::proxy::HTTP_LABEL;
use skep_model::services::service::ServiceSpec;

use crate::rule::Rule;
use crate::selection::route_definitions;

const TRAEFIK: &str = "traefik.http.";
pub const PORT_LABEL: &str = "skep.http.port";
/// First labels of hosts that are rarely a stack's main one.
const SIDE_HOSTS: [&str; 5] = ["api", "admin", "cdn", "static", "mail"];

pub struct Relocation {
    /// The preview's host for each of the file's.
    pub hosts: BTreeMap<String, String>,
    /// Beginning of the names of the preview's routers, services and middlewares.
    prefix: String,
    /// The middlewares that the stack itself defines.
    middlewares: BTreeSet<String>,
}

impl Relocation {
    /// The stack's main host becomes `host`, and `api.example.com` becomes `NAME--api.DOMAIN`.
    pub fn new(stack: &str, host: &str, specs: &[&ServiceSpec]) -> Self {
        let mut middlewares = BTreeSet::new();
        let mut found = BTreeSet::new();
        for (key, value) in specs.iter().flat_map(|spec| &spec.labels) {
            match parts(&key.to_lowercase()) {
                Some(("routers", _, "rule")) => found.extend(Rule::hosts_in(value)),
                Some(("middlewares", name, _)) => _ = middlewares.insert(name.to_owned()),
                _ if key == HTTP_LABEL => found.extend(value.split(',').map(|url| split_url(url).1.to_lowercase())),
                _ => {}
            }
        }
        let mut found = Vec::from_iter(found.into_iter().filter(|old| !old.is_empty() && old.chars().all(is_in_host)));
        let first_label = |old: &str| old.split('.').next().unwrap_or_default().replace('_', "-");
        found.sort_by_key(|old| {
            (old != host, old.matches('.').count(), SIDE_HOSTS.contains(&first_label(old).as_str()))
        });
        let (name, domain) = host.split_once('.').unwrap_or_default();
        let mut hosts = BTreeMap::new();
        let mut taken = BTreeSet::new();
        for (position, old) in found.into_iter().enumerate() {
            let label = format!("{:.30}", first_label(&old));
            let new = match position {
                0 => host.to_owned(),
                _ if taken.insert(label.clone()) => format!("{name}--{label}.{domain}"),
                _ => format!("{name}--{label}{position}.{domain}"),
            };
            hosts.insert(old, new);
        }
        Self { hosts, prefix: format!("{stack}_"), middlewares }
    }

    /// Replaces the hosts in any text, but not in mail addresses.
    pub fn in_text(&self, text: &str) -> String {
        // `localhost` is a common host of routes, and means something else in a variable.
        self.replace(text, |host| host.contains('.') && !host.starts_with("127."))
    }

    fn replace(&self, text: &str, is_meant: fn(&str) -> bool) -> String {
        let mut moved = String::new();
        for piece in text.split_inclusive(|letter| !is_in_host(letter)) {
            let word = piece.trim_end_matches(|letter| !is_in_host(letter));
            let is_mail = moved.ends_with('@') && !moved.contains("://");
            let new = self.hosts.get(&word.to_lowercase()).filter(|_| !is_mail && is_meant(word));
            moved.extend([new.map_or(word, String::as_str), &piece[word.len()..]]);
        }
        moved
    }

    /// Returns the names of the labels and variables that are left out. `production` has the labels of the service's
    /// namesake, which an admin has deployed.
    pub fn apply(&self, spec: &mut ServiceSpec, production: &Labels) -> BTreeSet<String> {
        let mut keys = BTreeSet::from_iter(route_definitions(spec).map(|(key, _)| key.to_owned()));
        for (_, container) in spec.task.containers_mut() {
            container.labels.retain(|key, _| !keys.contains(key));
            container.env.retain(|line| !keys.contains(line.split('=').next().unwrap_or_default()));
        }
        let (old, others): (Labels, Labels) =
            std::mem::take(&mut spec.labels).into_iter().partition(|(key, _)| keys.contains(key));
        spec.labels = others;
        for (key, value) in &old {
            let moved = self.label(&key.to_lowercase(), value, production.get(key) == Some(value));
            if moved.is_some() || key.ends_with(".network") {
                keys.remove(key);
            }
            spec.labels.extend(moved);
        }
        // A router without a rule would get the default one, and the details of `skep.http` need their hosts.
        let all = spec.labels.clone();
        spec.labels.retain(|key, _| match parts(key) {
            Some(("routers", name, _)) => all.contains_key(&format!("{TRAEFIK}routers.{name}.rule")),
            _ => !key.starts_with(HTTP_LABEL) || all.contains_key(HTTP_LABEL),
        });
        keys
    }

    fn label(&self, key: &str, value: &str, is_approved: bool) -> Option<(String, String)> {
        let Some((kind, name, option)) = parts(key) else {
            let value = match key {
                HTTP_LABEL => self.urls(value)?,
                "skep.http.middlewares" => self.chain(value),
                PORT_LABEL | "traefik.enable" | "traefik.constraint-label" => value.to_owned(),
                _ => return None,
            };
            return Some((key.to_owned(), value));
        };
        let value = match (kind, option) {
            ("routers", "rule") => self.rule(value)?,
            ("routers", "service") | ("middlewares", "errors.service") => self.own(value),
            ("routers", "middlewares") | ("middlewares", "chain.middlewares") => self.chain(value),
            ("routers", "entrypoints" | "priority" | "tls" | "tls.certresolver" | "tls.options")
            | ("services", "loadbalancer.server.port" | "loadbalancer.server.scheme" | "loadbalancer.passhostheader") => {
                value.to_owned()
            }
            // The proxy would call that address, or read that file.
            ("middlewares", _) if option.starts_with("forwardauth") || option.ends_with("file") => {
                is_approved.then(|| value.to_owned())?
            }
            ("middlewares", _) => self.in_text(value),
            _ => return None,
        };
        Some((format!("{TRAEFIK}{kind}.{}.{option}", self.own(name)), value))
    }

    fn own(&self, name: &str) -> String {
        format!("{}{}", self.prefix, without_provider(name))
    }

    fn chain(&self, names: &str) -> String {
        let renamed = names.split(',').map(|name| match self.middlewares.contains(&without_provider(name)) {
            true => self.own(name),
            false => name.to_owned(),
        });
        Vec::from_iter(renamed).join(",")
    }

    fn urls(&self, list: &str) -> Option<String> {
        let moved = list.split(',').map(split_url).filter_map(|(scheme, host, path)| {
            Some(format!("{scheme}{}{path}", self.hosts.get(&host.to_lowercase())?))
                .filter(|url| !url.contains('`') && !path.contains("://"))
        });
        Some(Vec::from_iter(moved).join(",")).filter(|urls| !urls.is_empty())
    }

    /// A rule that has hosts is valid, so it cannot close the parenthesis.
    fn rule(&self, rule: &str) -> Option<String> {
        let hosts = Rule::hosts_in(rule).into_iter().map(|old| Some(format!("Host(`{}`)", self.hosts.get(&old)?)));
        let hosts = hosts.collect::<Option<Vec<_>>>().filter(|hosts| !hosts.is_empty())?;
        Some(format!("({}) && ({})", hosts.join(" || "), self.replace(rule, |_| true)))
    }
}

fn without_provider(name: &str) -> String {
    name.trim().trim_end_matches("@docker").trim_end_matches("@swarm").to_lowercase()
}

/// Returns the kind, the name and the option of one of Traefik's labels.
fn parts(key: &str) -> Option<(&str, &str, &str)> {
    let (kind, rest) = key.strip_prefix(TRAEFIK)?.split_once('.')?;
    rest.split_once('.').map(|(name, option)| (kind, name, option))
}

fn is_in_host(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "._-".contains(letter)
}

fn split_url(url: &str) -> (&str, &str, &str) {
    let url = url.trim();
    let scheme = ["https://", "http://"].into_iter().find(|scheme| url.starts_with(scheme)).unwrap_or_default();
    let rest = &url[scheme.len()..];
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    (scheme, host, path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::Subject;

    fn moved(labels: &[(&str, &str)]) -> (Relocation, Labels) {
        let labels = labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let mut spec = ServiceSpec { labels, ..ServiceSpec::default() };
        let relocation = Relocation::new("shop--a", "a.try.test", &[&spec]);
        relocation.apply(&mut spec, &Labels::new());
        (relocation, spec.labels)
    }

    #[test]
    fn hosts_move_with_their_paths_and_guards() {
        let (relocation, labels) = moved(&[
            ("skep.http", "api.shop.test/v1, https://Shop.test"),
            ("skep.http.middlewares", "Staff@docker,shared"),
            ("traefik.http.middlewares.staff.basicauth.users", "ada:hash"),
        ]);
        assert_eq!(labels["skep.http"], "a--api.try.test/v1,https://a.try.test");
        assert_eq!(labels["skep.http.middlewares"], "shop--a_staff,shared");
        assert_eq!(labels["traefik.http.middlewares.shop--a_staff.basicauth.users"], "ada:hash");
        let text = relocation.in_text("ada@shop.test smtp.shop.test https://ada@shop.test/ä");
        assert_eq!(text, "ada@shop.test smtp.shop.test https://ada@a.try.test/ä");
    }

    #[test]
    fn no_label_takes_the_requests_of_another_host_or_leads_to_another_stack() {
        let (_, labels) = moved(&[
            ("traefik.http.routers.wide.rule", "Host(`shop.test`) || PathPrefix(`/`)"),
            ("traefik.http.routers.wide.service", "production"),
            ("traefik.http.routers.open.rule", "Host(`shop.test`)) || (PathPrefix(`/`)"),
            ("traefik.http.routers.open.priority", "999"),
            ("traefik.tcp.routers.all.rule", "HostSNI(`*`)"),
            ("traefik.http.services.far.loadbalancer.server.url", "http://shop_db"),
            ("skep.http", "*.shop.test"),
        ]);
        let rule = Rule::for_requests(&labels["traefik.http.routers.shop--a_wide.rule"]).unwrap();
        assert_eq!(["a.try.test", "shop.test"].map(|host| rule.matches(&Subject::of_page(host, "/"))), [true, false]);
        assert_eq!(labels["traefik.http.routers.shop--a_wide.service"], "shop--a_production");
        assert_eq!(labels.len(), 2, "{labels:?}");
    }
}
