//! Traefik's kinds `TLSOption` and `TLSStore`, converted to TLS options of skep's proxy.

use skep_kubeapi::Status;
use skep_model::kubernetes::route_set::SecretFile;
use skep_routes::OBJECT_PROVIDER;
use skep_routes::settings::DEFAULT;

use super::definitions::Definitions;
use super::kind::TraefikKind;
use crate::fields::Use;
use crate::routes::values::Field;

pub(crate) const TLS_OPTIONS: TraefikKind = TraefikKind {
    plural: "tlsoptions",
    fields: &[
        ("spec.minVersion spec.maxVersion spec.cipherSuites spec.curvePreferences spec.sniStrict", Use::Done),
        ("spec.clientAuth.secretNames spec.clientAuth.clientAuthType", Use::Done),
        ("spec.alpnProtocols", Use::NoEffect("the proxy offers HTTP/2 and HTTP/1")),
        ("spec.preferServerCipherSuites", Use::NoEffect("Traefik ignores it, too")),
        ("spec.disableSessionTickets", Use::Only(&["false"], "leave it out")),
    ],
    define: define_options,
};

pub(crate) const TLS_STORES: TraefikKind = TraefikKind {
    plural: "tlsstores",
    fields: &[
        (
            "spec.defaultCertificate.secretName spec.certificates.secretName spec.defaultGeneratedCert.resolver",
            Use::Done,
        ),
        ("spec.defaultGeneratedCert.domain.main spec.defaultGeneratedCert.domain.sans", Use::Done),
    ],
    define: define_store,
};

fn define_options(definitions: &mut Definitions<'_>, spec: &Field<'_>) -> Result<(), Status> {
    spec.check_lists("cipherSuites curvePreferences secretNames alpnProtocols")?;
    let section = match definitions.write.name.name.as_str() {
        DEFAULT => format!("tls.options.{DEFAULT}"),
        _ => format!("tls.options.{}@{OBJECT_PROVIDER}", definitions.own_name()),
    };
    definitions.put(&section, "snistrict", spec.get("sniStrict").flag()?.to_string());
    definitions.copy(&section, spec, &["minVersion", "maxVersion", "cipherSuites", "curvePreferences"])?;
    let (section, clients) = (format!("{section}.clientauth"), spec.get("clientAuth"));
    if clients.value["clientAuthType"] == "NoClientCert" {
        return Ok(());
    }
    definitions.copy(&section, &clients, &["clientAuthType"])?;
    definitions.put_files(&section, "cafiles", SecretFile::Authorities, &clients.get("secretNames").items()?)
}

fn define_store(definitions: &mut Definitions<'_>, spec: &Field<'_>) -> Result<(), Status> {
    spec.check_lists("certificates sans")?;
    let secret = |certificate: &Field<'_>| definitions.secret(&certificate.get("secretName"));
    let default = spec.get("defaultCertificate").optional(secret)?;
    for secret in spec.get("certificates").each(secret)?.into_iter().chain(default.clone()) {
        definitions.set.certificates.insert(secret, ["*".to_owned()].into());
    }
    if definitions.write.name.name == DEFAULT {
        definitions.set.default_certificate = default;
    }
    let generated = spec.get("defaultGeneratedCert");
    if !generated.value.is_null() {
        let (resolver, domain) = (generated.get("resolver").text()?, generated.get("domain"));
        for host in domain.get("sans").each(Field::host)?.into_iter().chain([domain.get("main").host()?]) {
            definitions.set.orders.insert(host, resolver.clone());
        }
    }
    Ok(())
}
