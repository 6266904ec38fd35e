//! cert-manager's kinds Issuer and `ClusterIssuer`, which say who signs certificates.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;
use skep_control::certificates::issuers::is_for_admins;
use skep_kubeapi::Status;
use skep_model::routing::certificate_request::{AcmeSolver, CertificateIssuer};
use skep_routes::settings::Resolver;
use skep_store::View;

use super::{annotated, status};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::routes::values::Field;
use crate::shared_tls;
use crate::write::Write;

/// The namespace with the Secrets of ClusterIssuers.
const CLUSTER_NAMESPACE: &str = "cert-manager";
const OTHER_PROVIDER: &str = "use cloudflare, rfc2136 or http01, or replace the issuer by a resolver of its name \
    with a hook: `skep settings set proxy.certificatesresolvers.NAME.acme.dnschallenge.hook=…`";

const SOLVER_FIELDS: Fields = &[
    ("selector.dnsNames selector.dnsZones selector.matchLabels", Use::Done),
    ("http01.ingress http01.gatewayHTTPRoute", Use::NoEffect("the proxy of every host answers the challenge")),
    ("dns01.cloudflare.email dns01.cloudflare.apiTokenSecretRef dns01.cloudflare.apiKeySecretRef", Use::Done),
    ("dns01.rfc2136.nameserver dns01.rfc2136.tsigKeyName dns01.rfc2136.tsigAlgorithm", Use::Done),
    ("dns01.rfc2136.tsigSecretSecretRef", Use::Done),
    ("dns01.rfc2136.protocol", Use::NoEffect("updates are sent by TCP")),
    ("dns01.cnameStrategy", Use::NoEffect("a CNAME of the challenge's name is always followed")),
    ("dns01", Use::Refused(OTHER_PROVIDER)),
];
const ACME_FIELDS: Fields = &[
    ("server email caBundle preferredChain profile", Use::Done),
    ("externalAccountBinding.keyID externalAccountBinding.keySecretRef", Use::Done),
    ("externalAccountBinding.keyAlgorithm", Use::Only(&["HS256"], "use HS256")),
    ("privateKeySecretRef", Use::NoEffect("the swarm makes the account's key, and keeps it on the managers")),
    ("disableAccountKeyGeneration", Use::Only(&["false"], "let the swarm register an account")),
    ("enableDurationFeature", Use::Only(&["false"], "choose the lifetime with profile")),
    ("skipTLSVerify", Use::Only(&["false"], "give the server's authority in caBundle")),
    ("solvers", Use::Like(SOLVER_FIELDS)),
];

pub(crate) struct Issuers(pub(crate) &'static str);

impl Kind for Issuers {
    fn resource(&self) -> &'static str {
        self.0
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.acme", Use::Like(ACME_FIELDS)),
            ("spec.ca.secretName", Use::Done),
            (
                "spec.selfSigned.crlDistributionPoints spec.ca.crlDistributionPoints spec.ca.ocspServers",
                Use::Refused("skep revokes nothing; choose a short duration"),
            ),
            ("spec.vault spec.venafi", Use::Refused("use acme, or ca with an intermediate authority")),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        let namespace = if object.namespace().is_empty() { CLUSTER_NAMESPACE } else { object.namespace() };
        let issuer = compile(&Field::spec(write, object), namespace)?;
        let name = write.name.to_string();
        let is_shared = object.namespace().is_empty() || is_for_admins(&name, &issuer);
        if is_shared && old.is_none_or(|old| old["spec"] != object["spec"]) {
            write.needs_admin("a ClusterIssuer, or an issuer that calls an ACME server");
        }
        shared_tls::guard_change(write, object, old);
        write.put(&name, issuer);
        if old.is_none() {
            annotated::recompile(write);
        }
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        status::add_to_issuer(view, self.0, object)
    }

    fn columns(&self) -> &'static [Column] {
        &[status::READY, status::MESSAGE]
    }
}

/// `namespace` has the issuer's Secrets.
fn compile(spec: &Field<'_>, namespace: &str) -> Result<CertificateIssuer, Status> {
    match spec.choice("acme, ca and selfSigned")? {
        ("selfSigned", _) => Ok(CertificateIssuer::SelfSigned),
        ("ca", ca) => {
            Ok(CertificateIssuer::Authority { secret: format!("secrets/{namespace}/{}", ca.get("secretName").name()?) })
        }
        ("acme", acme) => {
            let roots = acme.get("caBundle").given(|bundle| {
                let bytes = BASE64_STANDARD.decode(bundle.text()?.replace('\n', "")).ok();
                bytes
                    .and_then(|bytes| String::from_utf8(bytes).ok())
                    .ok_or_else(|| bundle.invalid("must be PEM in base64"))
            })?;
            let solvers = acme.get("solvers").each(|entry| solver(&acme, entry, namespace))?;
            if solvers.is_empty() {
                return Err(acme.get("solvers").invalid("must list a solver, such as `http01: {ingress: {}}`"));
            }
            Ok(CertificateIssuer::Acme { roots: roots.unwrap_or_default(), solvers })
        }
        (_, other) => Err(other.invalid("use acme, ca or selfSigned")),
    }
}

fn solver(acme: &Field<'_>, entry: &Field<'_>, namespace: &str) -> Result<AcmeSolver, Status> {
    let selector = entry.get("selector");
    selector.check_lists("dnsNames dnsZones")?;
    let mut solver = AcmeSolver {
        names: selector.get("dnsNames").each(Field::host)?,
        zones: selector.get("dnsZones").each(Field::host)?,
        labels: selector.get("matchLabels").text_map()?,
        ..AcmeSolver::default()
    };
    let (cloudflare, rfc2136) = (entry.get("dns01").get("cloudflare"), entry.get("dns01").get("rfc2136"));
    let (option, value) = match [&entry.value["http01"], cloudflare.value, rfc2136.value].map(Value::is_object) {
        [true, false, false] => ("httpchallenge", "true"),
        [false, true, false] => ("dnschallenge.provider", "cloudflare"),
        [false, false, true] => ("dnschallenge.provider", "rfc2136"),
        _ => return Err(entry.invalid(OTHER_PROVIDER)),
    };
    solver.options.insert(option.to_owned(), value.to_owned());
    solver.options.insert("caserver".to_owned(), acme.get("server").text()?);
    let binding = acme.get("externalAccountBinding");
    for (option, field) in [
        ("email", acme.get("email")),
        ("preferredchain", acme.get("preferredChain")),
        ("profile", acme.get("profile")),
        ("eab.kid", binding.get("keyID")),
        ("dnschallenge.cloudflare.email", cloudflare.get("email")),
        ("dnschallenge.rfc2136.nameserver", rfc2136.get("nameserver")),
        ("dnschallenge.rfc2136.tsigkey", rfc2136.get("tsigKeyName")),
    ] {
        solver.options.extend(field.given(Field::text)?.map(|text| (option.to_owned(), text)));
    }
    if solver.options.contains_key("dnschallenge.rfc2136.tsigkey") {
        // cert-manager's default is MD5, which skep lacks.
        let algorithm = rfc2136.get("tsigAlgorithm").text()?.to_lowercase().replace("hmacsha", "hmac-sha");
        solver.options.insert("dnschallenge.rfc2136.tsigalgorithm".to_owned(), algorithm);
    }
    let mut with_stand_ins = solver.options.clone();
    for (option, field) in [
        ("eab.hmacencoded", binding.get("keySecretRef")),
        ("dnschallenge.cloudflare.token", cloudflare.get("apiTokenSecretRef")),
        ("dnschallenge.cloudflare.key", cloudflare.get("apiKeySecretRef")),
        ("dnschallenge.rfc2136.tsigsecret", rfc2136.get("tsigSecretSecretRef")),
    ] {
        let Some(name) = field.get("name").given(Field::name)? else { continue };
        solver
            .secret_options
            .insert(option.to_owned(), (format!("secrets/{namespace}/{name}"), field.get("key").text()?));
        with_stand_ins.insert(option.to_owned(), "unknown".to_owned());
    }
    Resolver::parse(&with_stand_ins).map_err(|why| entry.invalid(why))?;
    Ok(solver)
}
