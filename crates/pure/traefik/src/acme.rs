//! Imports Traefik's ACME setup into skep's proxy: the certificates in `acme.json`, and the environment variables that
//! configure DNS challenges, such as a Cloudflare token.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;
use skep_model::Labels;
use skep_model::routing::take_over::ImportedCertificate;
use skep_routes::settings::Resolver;

use crate::{Installation, Plan, Stop, names, take_section};

/// For each provider: an option below `dnschallenge`, and the variables that Traefik reads for it.
const VARIABLES: [(&str, &str, &[&str]); 11] = [
    ("cloudflare", "cloudflare.token", &["CLOUDFLARE_DNS_API_TOKEN", "CF_DNS_API_TOKEN"]),
    ("cloudflare", "cloudflare.zonetoken", &["CLOUDFLARE_ZONE_API_TOKEN", "CF_ZONE_API_TOKEN"]),
    ("cloudflare", "cloudflare.email", &["CLOUDFLARE_EMAIL", "CF_API_EMAIL"]),
    ("cloudflare", "cloudflare.key", &["CLOUDFLARE_API_KEY", "CF_API_KEY"]),
    ("cloudflare", "propagation.timeout", &["CLOUDFLARE_PROPAGATION_TIMEOUT"]),
    ("rfc2136", "rfc2136.nameserver", &["RFC2136_NAMESERVER"]),
    ("rfc2136", "rfc2136.tsigkey", &["RFC2136_TSIG_KEY"]),
    ("rfc2136", "rfc2136.tsigsecret", &["RFC2136_TSIG_SECRET"]),
    ("rfc2136", "rfc2136.tsigalgorithm", &["RFC2136_TSIG_ALGORITHM"]),
    ("rfc2136", "propagation.timeout", &["RFC2136_PROPAGATION_TIMEOUT"]),
    ("httpreq", "hook", &["HTTPREQ_ENDPOINT"]),
];

pub(crate) fn adopt(
    traefik: &Installation,
    present: &Labels,
    settings: &mut Labels,
    plan: &mut Plan,
) -> Result<(), Stop> {
    let mut certificates = BTreeMap::new();
    for name in names(settings, "certificatesresolvers") {
        let section = format!("certificatesresolvers.{name}.acme");
        if let Some(roots) = traefik.variables.get("LEGO_CA_CERTIFICATES") {
            settings.entry(format!("{section}.cacertificates")).or_insert_with(|| roots.replace(':', ","));
        }
        adopt_provider(traefik, present, &format!("{section}.dnschallenge"), settings, plan)?;
        let given = |option: &str| settings.get(&format!("{section}.{option}")).filter(|value| !value.is_empty());
        let issuer = given("caserver").cloned().unwrap_or_else(|| Resolver::default().directory);
        let path = given("storage").map_or("acme.json", String::as_str);
        let text = traefik.text(path)?.unwrap_or_default();
        if text.trim().is_empty() {
            plan.report.skip(path, "it has no certificates");
            continue;
        }
        let stored: Value = serde_json::from_str(&text).map_err(|error| {
            Stop::Cannot(format!("cannot read {path}, so all certificates would be ordered anew: {error}"))
        })?;
        let Some(stored) = member(&stored, &name) else { continue };
        if member(stored, "account").is_some_and(Value::is_object) {
            let why = "its key is RSA, with which skep does not sign; skep registers with the same address at the first renewal";
            if given("eab.kid").is_some() {
                plan.report.leave(
                    &format!("the ACME account of {name}"),
                    &format!("{why}, so its external binding must be usable again"),
                );
            } else {
                plan.report.skip(&format!("the ACME account of {name}"), why);
            }
        }
        for entry in member(stored, "certificates").and_then(Value::as_array).into_iter().flatten() {
            let domain = member(entry, "domain").unwrap_or(&Value::Null);
            let others = member(domain, "sans").and_then(Value::as_array).into_iter().flatten();
            let decode =
                |part: &str| String::from_utf8(BASE64_STANDARD.decode(member(entry, part)?.as_str()?).ok()?).ok();
            let bundle = decode("key").zip(decode("certificate")).map(|(key, chain)| format!("{key}\n{chain}"));
            // Each name gets a copy, because the swarm renews them one by one.
            for host in member(domain, "main").into_iter().chain(others).filter_map(Value::as_str) {
                let name = host.to_lowercase();
                let Some(bundle) = bundle.clone() else {
                    plan.report.leave(&format!("certificate {name}"), &format!("its entry in {path} is damaged"));
                    continue;
                };
                plan.report.taken.insert(format!("certificate {name}"));
                certificates.insert(name.clone(), ImportedCertificate { name, issuer: issuer.clone(), bundle });
            }
        }
    }
    plan.certificates = certificates.into_values().collect();
    Ok(())
}

/// Go matches the names of members without regard to case.
fn member<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    object.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

fn adopt_provider(
    traefik: &Installation,
    present: &Labels,
    section: &str,
    settings: &mut Labels,
    plan: &mut Plan,
) -> Result<(), Stop> {
    let Some(provider) = settings.get(&format!("{section}.provider")).map(|name| name.to_lowercase()) else {
        return Ok(());
    };
    let hook = format!("{section}.hook");
    if present.contains_key(&hook) && provider != "httpreq" {
        take_section(settings, section);
        plan.report.skip(section, "the proxy has a hook for this resolver");
        return Ok(());
    }
    if !VARIABLES.iter().any(|(known, ..)| *known == provider) {
        take_section(settings, section);
        let why = format!(
            "the provider {provider} is not built in, so wildcards are not renewed until you run `skep settings set proxy.{hook}=PROGRAM`"
        );
        plan.report.leave(section, &why);
        return Ok(());
    }
    for (_, option, variables) in VARIABLES.iter().filter(|(known, ..)| *known == provider) {
        for variable in variables.iter().rev() {
            let value = match (traefik.variables.get(*variable), traefik.variables.get(&format!("{variable}_FILE"))) {
                (Some(value), _) if !value.is_empty() => Some(value.clone()),
                (_, Some(path)) => traefik.text(path)?.map(|text| text.trim().to_owned()),
                _ => None,
            };
            settings.extend(value.map(|value| (format!("{section}.{option}"), value)));
        }
    }
    Ok(())
}
