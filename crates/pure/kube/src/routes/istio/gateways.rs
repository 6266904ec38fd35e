//! Istio's kind Gateway. skep starts no process for a Gateway. The Gateway's `servers` select ports and host names of
//! skep's built-in proxy.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_kubeapi::Status;
use skep_kubeapi::catalog::ISTIO_GATEWAYS;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::calls::ROOT_NAMESPACE;
use skep_model::kubernetes::route_set::{Entrance, EntranceProtocol, HostMatch};

use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::Kind;
use crate::routes::admission;
use crate::routes::attachment::common_host;
use crate::routes::gateway::proxy_settings;
use crate::routes::public::is_public;
use crate::routes::values::{Field, is_dns_name};
use crate::write::Write;

const TLS_OPTIONS: &str = "name a Secret in credentialName, and use `skep settings set proxy.tls.options.default…`";

const TLS: Fields = &[
    ("credentialName httpsRedirect", Use::Done),
    ("mode", Use::Only(&["SIMPLE"], TLS_OPTIONS)),
    ("insecureSkipVerify", Use::Refused(TLS_OPTIONS)),
    (
        "caCertCredentialName caCertificates caCrl cipherSuites credentialNames maxProtocolVersion minProtocolVersion \
         privateKey serverCertificate subjectAltNames tlsCertificates verifyCertificateHash verifyCertificateSpki",
        Use::Refused(TLS_OPTIONS),
    ),
];

pub(crate) struct Gateways;

/// One server of a Gateway, as far as it takes the hosts of a VirtualService.
pub(super) struct Server {
    pub(super) port: u16,
    pub(super) is_tcp: bool,
    pub(super) requires_tls: bool,
    pub(super) entrances: BTreeSet<Entrance>,
    /// The places where its certificate may be.
    pub(super) secrets: Vec<ObjectName>,
}

impl Kind for Gateways {
    fn resource(&self) -> &'static str {
        ISTIO_GATEWAYS
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.selector spec.servers.hosts spec.servers.port.number", Use::Done),
            ("spec.servers.name spec.servers.port.name", Use::NoEffect("routers are named after their VirtualService")),
            (
                "spec.servers.port.protocol",
                Use::Only(&["HTTP", "HTTP2", "GRPC", "HTTPS", "TCP"], "use a Service of the type LoadBalancer"),
            ),
            ("spec.servers.tls", Use::Like(TLS)),
            (
                "spec.servers.bind spec.servers.defaultEndpoint spec.servers.port.targetPort",
                Use::Refused("the proxy listens on every host; an entry point can have an address"),
            ),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        let servers = Field::spec(write, object).get("servers").items()?;
        let ports = servers.iter().map(check).collect::<Result<BTreeSet<_>, _>>()?;
        admission::refuse_annotations(write, object)?;
        admission::guard(write, object, old);
        let settings = proxy_settings(write.view);
        for advice in ports.iter().filter_map(|port| settings.entry_point_at(&port.to_string()).err()) {
            write.warn(advice);
        }
        if !object["spec"]["selector"].text_map().values().all(|value| is_public(value)) {
            let why = "this gateway may be private, and skep's only one is on every host: select istio=ingressgateway";
            return Err(write.invalid("spec.selector", why));
        }
        users(write).into_iter().for_each(|user| write.recompile(user));
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, object: &Value) -> Result<(), Status> {
        for user in users(write) {
            if user.namespace != object.namespace() {
                write.needs_admin("a change to the routes of other namespaces");
            }
            write.recompile(user);
        }
        Ok(())
    }
}

/// The Gateway that a VirtualService means by `NAME` or `NAMESPACE/NAME`.
pub(super) fn named(reference: &str, from: &Value) -> ObjectName {
    let (namespace, name) = reference.split_once('/').unwrap_or((".", reference));
    ObjectName::new(ISTIO_GATEWAYS, if namespace == "." { from.namespace() } else { namespace }, name)
}

/// The VirtualServices that name the Gateway being written.
fn users(write: &Write<'_>) -> Vec<ObjectName> {
    let mut all = write.documents("virtualservices", None);
    all.retain(|user| user["spec"]["gateways"].texts().iter().any(|name| named(name, user) == write.name));
    all.iter().map(|user| ObjectName::new("virtualservices", user.namespace(), user.name())).collect()
}

/// Istio's gateway pods listen on 8080 and 8443, which its Service publishes as 80 and 443. Gateways name either.
pub(super) fn outer_port(port: u16) -> u16 {
    match port {
        8080 => 80,
        8443 => 443,
        other => other,
    }
}

/// Returns the server's port.
fn check(server: &Field<'_>) -> Result<u16, Status> {
    for host in server.get("hosts").items()? {
        let (_, name) = split_host(host.value.text());
        if name != "*" && !is_dns_name(name.strip_prefix("*.").unwrap_or(name)) {
            return Err(host.invalid("must be '*', or a host name in lower case which may begin with '*.'"));
        }
    }
    let tls = server.get("tls");
    match (server.value["port"]["protocol"].text(), tls.value["mode"].text()) {
        ("", _) => return Err(server.get("port").get("protocol").invalid("must be HTTP, HTTPS or TCP")),
        ("HTTPS", "SIMPLE") => drop(tls.get("credentialName").name()?),
        ("HTTPS", _) | (_, "SIMPLE") => return Err(tls.invalid("the protocol HTTPS and the mode SIMPLE go together")),
        ("TCP", _) if !tls.value.is_null() => return Err(tls.invalid("needs the protocol HTTP or HTTPS")),
        _ => {}
    }
    server.get("port").get("number").port().map(outer_port)
}

/// A server's host may begin with the namespace whose VirtualServices can use it.
fn split_host(text: &str) -> (&str, &str) {
    text.split_once('/').unwrap_or(("*", text))
}

pub(super) fn servers(gateway: &Value, user: &Value) -> Vec<Server> {
    gateway["spec"]["servers"].items().iter().filter_map(|one| server(gateway, one, user)).collect()
}

fn server(gateway: &Value, server: &Value, user: &Value) -> Option<Server> {
    let port = outer_port(server["port"]["number"].as_u64()?.try_into().ok()?);
    let protocol = match server["port"]["protocol"].text() {
        "HTTPS" => EntranceProtocol::Https,
        "TCP" => EntranceProtocol::Tcp,
        _ => EntranceProtocol::Usual,
    };
    let is_tcp = protocol == EntranceProtocol::Tcp;
    let mut entrances = BTreeSet::new();
    for (namespace, offered) in server["hosts"].items().iter().map(|host| split_host(host.text())) {
        let namespace = if namespace == "." { gateway.namespace() } else { namespace };
        if namespace != "*" && namespace != user.namespace() {
            continue;
        }
        for host in user["spec"]["hosts"].items().iter().filter_map(|asked| common_host(offered, asked.text())) {
            let host = if is_tcp { HostMatch::Any } else { host };
            entrances.insert(Entrance { entry_point: port.to_string(), protocol, host });
        }
    }
    let places = |name| [gateway.namespace(), ROOT_NAMESPACE].map(|place| ObjectName::new("secrets", place, name));
    let secrets = server["tls"]["credentialName"].as_str().into_iter().flat_map(places).collect();
    let requires_tls = protocol == EntranceProtocol::Usual && server["tls"]["httpsRedirect"].is_true();
    (!entrances.is_empty()).then_some(Server { port, is_tcp, requires_tls, entrances, secrets })
}
