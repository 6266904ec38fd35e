//! Traefik's kinds `IngressRoute` and `IngressRouteTCP`, converted to routers of skep's proxy.

use skep_kubeapi::Status;
use skep_routes::rule::Rule;
use skep_routes::settings::DEFAULT;

use super::definitions::Definitions;
use super::kind::TraefikKind;
use super::services;
use crate::fields::{Fields, Use};
use crate::routes::values::Field;
use crate::routes::values::MAX_ROUTERS;

const SHARED_FIELDS: Fields = &[
    ("entryPoints ingressClassName routes.match routes.priority routes.syntax", Use::Done),
    ("routes.middlewares.name routes.middlewares.namespace tls.options.name tls.options.namespace", Use::Done),
    ("tls.secretName tls.certResolver tls.domains.main tls.domains.sans", Use::Done),
    ("tls.store", Use::NoEffect("the proxy has one store of certificates")),
];

pub(crate) const INGRESS_ROUTES: TraefikKind = TraefikKind {
    plural: "ingressroutes",
    fields: &[
        ("spec", Use::Like(SHARED_FIELDS)),
        ("spec.routes.kind", Use::Only(&["Rule"], "use Rule")),
        ("spec.routes.services", Use::Like(services::HTTP_FIELDS)),
        ("spec.routes.observability", Use::NoEffect("all routers are logged and counted alike")),
        ("spec.parentRefs", Use::Refused("repeat the parent's rule and middlewares in each route")),
    ],
    define: |definitions, spec| define(definitions, spec, "http"),
};

pub(crate) const TCP_ROUTES: TraefikKind = TraefikKind {
    plural: "ingressroutetcps",
    fields: &[
        ("spec", Use::Like(SHARED_FIELDS)),
        ("spec.tls.passthrough", Use::Done),
        ("spec.routes.services", Use::Like(services::TCP_FIELDS)),
    ],
    define: |definitions, spec| define(definitions, spec, "tcp"),
};

fn define(definitions: &mut Definitions<'_>, spec: &Field<'_>, protocol: &str) -> Result<(), Status> {
    spec.check_lists("entryPoints routes middlewares services domains sans")?;
    spec.get("ingressClassName").given(Field::name)?;
    let tls = spec.get("tls");
    let mut entry_points = spec.get("entryPoints").each(Field::text)?;
    // Traefik's chart switches TLS on for its port 443, so such a route is served on both.
    if entry_points.is_empty() && tls.value.is_null() && protocol == "http" {
        entry_points = vec!["http".to_owned(), "https".to_owned()];
    }
    for (index, route) in spec.get("routes").at_most(MAX_ROUTERS)?.iter().enumerate() {
        let name = definitions.part_name(index);
        let router = format!("{protocol}.routers.{name}");
        let rule = route.get("match").text()?;
        if !tls.value.is_null() {
            define_tls(definitions, &router, &rule, &tls)?;
        }
        definitions.put(&router, "rule", rule);
        definitions.copy(&router, route, &["priority"])?;
        definitions.put_list(&router, "entrypoints", &entry_points);
        let middlewares = route.get("middlewares").each(|middleware| definitions.reference(middleware))?;
        definitions.put_list(&router, "middlewares", &middlewares);
        let service = match &route.get("services").items()?[..] {
            [] => services::NOOP.to_owned(),
            [only] => services::target(definitions, protocol, &name, only)?,
            several => {
                let list = format!("{protocol}.services.{name}.weighted.services");
                services::define_shares(definitions, protocol, &name, &list, several)?;
                name
            }
        };
        definitions.put(&router, "service", service);
    }
    Ok(())
}

fn define_tls(definitions: &mut Definitions<'_>, router: &str, rule: &str, tls: &Field<'_>) -> Result<(), Status> {
    let section = format!("{router}.tls");
    definitions.put(router, "tls", "true");
    definitions.copy(&section, tls, &["certResolver", "passthrough"])?;
    for (index, domain) in tls.get("domains").items()?.iter().enumerate() {
        definitions.copy(&format!("{section}.domains.{index}"), domain, &["main", "sans"])?;
    }
    let options = tls.get("options");
    if options.get("name").given(Field::text)?.is_some_and(|name| name != DEFAULT) {
        definitions.put(&section, "options", definitions.reference(&options)?);
    }
    if let Some(secret) = tls.get("secretName").given(|name| definitions.secret(name))? {
        let hosts = Rule::exact_hosts_in(rule).unwrap_or_else(|| vec!["*".to_owned()]);
        definitions.set.certificates.entry(secret).or_default().extend(hosts);
    }
    Ok(())
}
