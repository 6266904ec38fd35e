//! Compiles the backends of Traefik's routes, and the kinds `TraefikService` and `ServersTransport`.

use skep_kubeapi::Status;
use skep_model::kubernetes::route_set::{RouteBackend, SecretFile};
use skep_routes::OBJECT_PROVIDER;

use super::definitions::Definitions;
use super::kind::TraefikKind;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::routes::values::Field;

pub(super) const NOOP: &str = "noop@internal";
const TO_PODS: (&str, Use) = ("nativeLB nodePortLB", Use::NoEffect("the proxy calls the ready pods"));

pub(super) const HTTP_FIELDS: Fields = &[
    ("name namespace port scheme weight sticky.cookie passHostHeader serversTransport healthCheck", Use::Done),
    ("kind", Use::Only(&["Service", "TraefikService"], "use Service or TraefikService")),
    ("strategy passiveHealthCheck", Use::NoEffect("the pods that take connections are called in turn")),
    ("responseForwarding", Use::NoEffect("responses are never held back")),
    TO_PODS,
];

pub(super) const TCP_FIELDS: Fields = &[
    ("name namespace port weight proxyProtocol.version", Use::Done),
    ("terminationDelay", Use::NoEffect("a half-closed connection stays until both sides close")),
    ("tls", Use::Only(&["false"], "use tls.passthrough")),
    ("serversTransport", Use::Refused("use tls.passthrough, or proxyProtocol")),
    TO_PODS,
];

pub(crate) const SERVICES: TraefikKind = TraefikKind {
    plural: "traefikservices",
    fields: &[
        ("spec.weighted.services spec.mirroring spec.mirroring.mirrors", Use::Like(HTTP_FIELDS)),
        ("spec.weighted.sticky.cookie spec.mirroring.maxBodySize spec.mirroring.mirrors.percent", Use::Done),
        ("spec.mirroring.mirrorBody", Use::Only(&["true"], "limit the mirrored requests with maxBodySize")),
        ("spec.failover spec.highestRandomWeight", Use::Refused("use weighted, which skips a Service without pods")),
    ],
    define: define_service,
};

pub(crate) const TRANSPORTS: TraefikKind = TraefikKind {
    plural: "serverstransports",
    fields: &[
        ("spec.serverName spec.insecureSkipVerify spec.rootCAsSecrets spec.rootCAs.secret", Use::Done),
        ("spec.forwardingTimeouts.dialTimeout spec.forwardingTimeouts.responseHeaderTimeout", Use::Done),
        (
            "spec.forwardingTimeouts spec.maxIdleConnsPerHost spec.disableHTTP2",
            Use::NoEffect("the proxy keeps its connections by its own rules"),
        ),
        ("spec.rootCAs.configMap", Use::Refused("put the authority into a Secret")),
        (
            "spec.certificatesSecrets spec.peerCertURI spec.spiffe",
            Use::Refused("use a PeerAuthentication for mutual TLS"),
        ),
    ],
    define: define_transport,
};

/// Returns the service that an entry of `services` means. For a Kubernetes Service it defines one with this name.
pub(super) fn target(
    definitions: &mut Definitions<'_>,
    protocol: &str,
    name: &str,
    entry: &Field<'_>,
) -> Result<String, Status> {
    let given = entry.value["name"].text();
    if given.ends_with("@internal") && given != NOOP {
        return Err(entry
            .get("name")
            .invalid("skep runs no Traefik, and has a dashboard of its own: remove this route"));
    }
    if entry.value["kind"] == "TraefikService" || given.contains('@') {
        return definitions.reference(entry);
    }
    let service = format!("{}/{}", definitions.namespace_in(entry)?, entry.get("name").name()?);
    let port = entry
        .get("port")
        .given(|port| if port.value.is_string() { port.name() } else { Ok(port.port()?.to_string()) })?;
    let backend = RouteBackend { service, port: port.unwrap_or_default(), ..RouteBackend::default() };
    let balancer = format!("{protocol}.services.{name}.loadbalancer");
    definitions.put(&balancer, "server.backend", backend.to_string());
    if protocol == "http" {
        let usual = if backend.port == "443" || backend.port.starts_with("https") { "https" } else { "http" };
        definitions.put(
            &balancer,
            "server.scheme",
            entry.get("scheme").given(Field::text)?.as_deref().unwrap_or(usual),
        );
    }
    definitions.set.called.insert(backend.to_string(), backend);
    if let Some(transport) =
        entry.get("serversTransport").given(|name| definitions.qualified(name, definitions.namespace()))?
    {
        definitions.put(&balancer, "serverstransport", transport);
    }
    if entry.value["proxyProtocol"].is_object() {
        definitions.put(&balancer, "proxyprotocol", "true");
    }
    definitions.copy(&balancer, entry, &["passHostHeader", "healthCheck", "proxyProtocol"])?;
    define_cookie(definitions, &balancer, entry)?;
    Ok(name.to_owned())
}

fn define_cookie(definitions: &mut Definitions<'_>, section: &str, service: &Field<'_>) -> Result<(), Status> {
    if service.value["sticky"]["cookie"].is_object() {
        definitions.put(section, "sticky.cookie", "true");
    }
    definitions.copy(section, service, &["sticky"])
}

/// Defines a list of services with weights or percentages. Their names begin with `stem`.
pub(super) fn define_shares(
    definitions: &mut Definitions<'_>,
    protocol: &str,
    stem: &str,
    list: &str,
    entries: &[Field<'_>],
) -> Result<(), Status> {
    for (index, entry) in entries.iter().enumerate() {
        let share = format!("{list}.{index}");
        let service = target(definitions, protocol, &format!("{stem}_{index}"), entry)?;
        definitions.put(&share, "name", service);
        definitions.copy(&share, entry, &["weight", "percent"])?;
    }
    Ok(())
}

fn define_service(definitions: &mut Definitions<'_>, spec: &Field<'_>) -> Result<(), Status> {
    spec.check_lists("services mirrors")?;
    let (kind, service) = spec.choice("weighted and mirroring")?;
    let (section, stem) = (format!("http.services.{}.{kind}", definitions.own_name()), definitions.part_name(0));
    let list = if kind == "weighted" {
        define_cookie(definitions, &section, &service)?;
        "services"
    } else {
        let main = target(definitions, "http", &stem, &service)?;
        definitions.put(&section, "service", main);
        definitions.copy(&section, &service, &["maxBodySize"])?;
        "mirrors"
    };
    define_shares(definitions, "http", &stem, &format!("{section}.{list}"), &service.get(list).items()?)
}

fn define_transport(definitions: &mut Definitions<'_>, spec: &Field<'_>) -> Result<(), Status> {
    spec.check_lists("rootCAsSecrets rootCAs certificatesSecrets")?;
    let section = format!("http.serverstransports.{}@{OBJECT_PROVIDER}", definitions.own_name());
    definitions.put(&section, "insecureskipverify", spec.get("insecureSkipVerify").flag()?.to_string());
    definitions.copy(&section, spec, &["serverName"])?;
    definitions.copy(
        &format!("{section}.forwardingtimeouts"),
        &spec.get("forwardingTimeouts"),
        &["dialTimeout", "responseHeaderTimeout"],
    )?;
    let mut roots = spec.get("rootCAsSecrets").items()?;
    roots.extend(spec.get("rootCAs").items()?.iter().map(|root| root.get("secret")));
    definitions.put_files(&section, "rootcas", SecretFile::Authorities, &roots)
}
