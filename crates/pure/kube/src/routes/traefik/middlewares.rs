//! Traefik's kinds Middleware and `MiddlewareTCP`, converted to options of skep's proxy.

use skep_kubeapi::Status;
use skep_model::kubernetes::route_set::SecretFile;

use super::definitions::Definitions;
use super::forward_auth::call_server;
use super::kind::TraefikKind;
use super::services;
use crate::fields::{Fields, Use};
use crate::routes::values::Field;

const TYPES: Fields = &[
    ("addPrefix basicAuth buffering circuitBreaker compress digestAuth encodedCharacters forwardAuth", Use::Done),
    ("headers inFlightReq ipAllowList ipWhiteList passTLSClientCert rateLimit redirectRegex", Use::Done),
    ("redirectScheme replacePath replacePathRegex retry stripPrefix stripPrefixRegex", Use::Done),
    ("chain.middlewares.name chain.middlewares.namespace errors.status errors.statusRewrites errors.query", Use::Done),
    ("errors.service", Use::Like(services::HTTP_FIELDS)),
    ("contentType grpcWeb", Use::NoEffect("requests and responses pass unchanged")),
    ("forwardAuth.tls.caSecret forwardAuth.tls.insecureSkipVerify", Use::Done),
    ("forwardAuth.tls", Use::Refused("only caSecret and insecureSkipVerify are read")),
    ("passTLSClientCert.info", Use::Refused("use pem, which has the whole certificate")),
    ("rateLimit.redis", Use::Refused("leave it out, and each host counts for itself")),
    ("plugin", Use::Refused("skep runs no plugins; ask a server with forwardAuth")),
];

pub(crate) const MIDDLEWARES: TraefikKind = TraefikKind {
    plural: "middlewares",
    fields: &[("spec", Use::Like(TYPES))],
    define: |definitions, spec| define(definitions, spec, "http"),
};

pub(crate) const TCP_MIDDLEWARES: TraefikKind = TraefikKind {
    plural: "middlewaretcps",
    fields: &[
        ("spec.ipAllowList spec.ipWhiteList", Use::Done),
        ("spec.inFlightConn", Use::Refused("limit the connections in the server")),
    ],
    define: |definitions, spec| define(definitions, spec, "tcp"),
};

fn define(definitions: &mut Definitions<'_>, spec: &Field<'_>, protocol: &str) -> Result<(), Status> {
    let (kind, options) = spec.choice("the types of middlewares")?;
    let middleware = format!("{protocol}.middlewares.{}", definitions.own_name());
    let section = format!("{middleware}.{kind}");
    definitions.put(&middleware, kind, "true");
    // These members name other objects. The rest is spelt as in labels.
    let translated = match kind {
        "chain" => {
            options.check_lists("middlewares")?;
            let names = options.get("middlewares").each(|other| definitions.reference(other))?;
            definitions.put_list(&section, "middlewares", &names);
            Some("middlewares")
        }
        "basicAuth" | "digestAuth" => {
            definitions.put_files(&section, "usersfile", SecretFile::Users, &[options.get("secret")])?;
            Some("secret")
        }
        "errors" => {
            let name = definitions.part_name(0);
            let service = services::target(definitions, protocol, &name, &options.get("service"))?;
            definitions.put(&section, "service", service);
            Some("service")
        }
        "forwardAuth" => {
            call_server(definitions, &options.get("address").text()?);
            let tls = options.get("tls");
            definitions.copy(&format!("{section}.tls"), &tls, &["insecureSkipVerify"])?;
            let authority = tls.get("caSecret").given(|secret| Ok(secret.clone()))?;
            definitions.put_files(&section, "tls.ca", SecretFile::Authorities, authority.as_slice())?;
            Some("tls")
        }
        _ => None,
    };
    let names = options.members()?.into_iter().map(|(name, _)| name).filter(|name| Some(*name) != translated);
    definitions.copy(&section, &options, &Vec::from_iter(names))
}
