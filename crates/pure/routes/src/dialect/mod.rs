//! Dialects: the other ways to ask for a route, such as `skep.http`, Traefik v1's labels and nginx-proxy's variables.
//! Each dialect is translated to the labels of Traefik v3.

mod multiports;
mod site;
mod traefik_v1;
mod variables;

use skep_model::routing::proxy::{HTTP_LABEL, RoutedService};

use self::site::{Site, any_of};
use crate::Result;
use crate::options::Options;
use crate::rule::{Rule, Scope};
use crate::settings::DEFAULT;

/// Takes a service's routes out of its labels. Returns the options that it has below `traefik.`, the options that were
/// translated from other dialects, and the problems.
pub(crate) fn translate(service: &RoutedService, labels: &mut Options) -> (Options, Options, Vec<String>) {
    let mut traefik = labels.section("traefik");
    let own = labels.section(HTTP_LABEL);
    let mut sites = traefik_v1::sites(service, &mut traefik);
    // Beside newer labels, those of v1 are left over, and must not bypass the newer middlewares.
    if !own.is_empty() || !traefik.clone().section("http").is_empty() {
        sites.clear();
    }
    sites.extend(variables::sites(service, labels));

    if !own.is_empty() {
        match own.read(|own| short_form(service, own)) {
            Ok(own) => sites.extend(own.into_iter().map(Ok)),
            Err(problem) => sites.push(Err(problem)),
        }
    }
    let mut translated = Options::default();
    let mut problems = Vec::new();
    for (site, number) in sites.into_iter().zip(1..) {
        match site {
            Ok(site) => site.write(&format!("{}~{number}", service.name.to_lowercase()), &mut translated),
            Err(problem) => problems.push(problem),
        }
    }
    (traefik, translated, problems)
}

/// Reads skep's own label, such as `skep.http=app.example.com,https://example.com/app`.
fn short_form(service: &RoutedService, options: &mut Options) -> Result<Vec<Site>> {
    let mut common = Site::new(options.get("port")?.or(service.port));
    common.shared_middlewares = options.words("middlewares");
    common.resolver = Some(DEFAULT.to_owned());
    let urls: String = options.required("")?;
    let site = |url: &str| {
        let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if !["", "http", "https"].contains(&scheme)
            || host.contains(':')
            || Rule::parse(&any_of("Host", [host]), Scope::Http).is_err()
        {
            return Err(options.invalid(
                "",
                format!(
                    "{url} must look like [https://]app.example.com[/path]; the task's port goes into skep.http.port"
                ),
            ));
        }
        let mut site = Site { serves_https: scheme != "http", redirects: scheme == "https", ..common.clone() };
        site.conditions.push(any_of("Host", [host]));
        if !path.is_empty() {
            // Both names are equally long, because the length of a rule is its priority.
            let function = if path.ends_with('/') { "PathPrefix" } else { "PathWithin" };
            site.conditions.push(any_of(function, [path]));
        }
        Ok(site)
    };
    urls.split(',').map(str::trim).map(site).collect()
}
