//! Imports Traefik's dynamic configuration: routers, middlewares, services, TLS options and certificate files.

use std::collections::BTreeSet;

use skep_model::Labels;
use skep_model::routing::proxy::Purpose;
use skep_routes::selection::is_traefik_label;

use crate::options::object_of;
use crate::sources::plain_key;
use crate::{Installation, Plan, Report, Stop, items, names, take_section};

pub(crate) fn adopt(
    traefik: &Installation,
    from_files: Labels,
    settings: &mut Labels,
    plan: &mut Plan,
) -> Result<(), Stop> {
    let mut all = from_files;
    let own = own_labels(traefik, settings, &all, &mut plan.report);
    all.extend(own);
    drop_internal_routers(&mut all, &mut plan.report);
    adopt_certificates(traefik, &mut all, plan)?;
    settings.extend(all);
    Ok(())
}

/// Returns the definitions in Traefik's own labels. One whose name a file has, too, keeps the ending `@swarm`.
fn own_labels(traefik: &Installation, settings: &Labels, from_files: &Labels, report: &mut Report) -> Labels {
    let is_off = |value: &String| value.eq_ignore_ascii_case("false");
    let by_default = !settings.iter().any(|(key, value)| key.ends_with(".exposedbydefault") && is_off(value));
    let is_exposed = traefik.labels.get("traefik.enable").map_or(by_default, |value| !is_off(value));
    let labels = traefik.labels.iter().filter(|(key, _)| is_traefik_label(key));
    let mut own: Labels = labels.map(|(key, value)| (plain_key(&key["traefik.".len()..]), value.clone())).collect();
    if !is_exposed {
        own.keys()
            .for_each(|key| report.skip(&object_of(key), "Traefik ignores its own labels without traefik.enable"));
        return Labels::new();
    }
    // A service without a URL is Traefik itself. Swarm mode requires one even where it is never used.
    let mut itself = names(&own, "http.services");
    itself.retain(|name| {
        let section = format!("http.services.{name}.");
        let mut keys = own.keys().filter_map(|key| key.strip_prefix(&section));
        keys.all(|key| key.starts_with("loadbalancer.") && !key.ends_with(".url"))
    });
    for name in &itself {
        take_section(&mut own, &format!("http.services.{name}"));
        report.skip(&format!("http.services.{name}"), "it leads to Traefik itself");
    }
    let only_other =
        Some(names(&own, "http.services")).filter(|others| others.len() == 1).and_then(|mut one| one.pop_first());
    for name in names(&own, "http.routers") {
        let service =
            own.entry(format!("http.routers.{name}.service")).or_insert_with(|| only_other.clone().unwrap_or_default());
        let target = service.to_lowercase();
        if target.is_empty() || itself.contains(target.trim_end_matches("@swarm").trim_end_matches("@docker")) {
            "api@internal".clone_into(service);
        }
    }
    let taken: BTreeSet<String> = from_files.keys().map(|key| object_of(key)).collect();
    let qualify = |(key, value): (String, String)| {
        let is_reference = [".middlewares", ".service", ".name"].iter().any(|end| key.ends_with(end))
            && !key.contains(".cookie.")
            && !key.contains("headers.");
        let qualified = |name: &str| if name.contains('@') { name.to_owned() } else { format!("{name}@swarm") };
        let value = if is_reference { Vec::from_iter(items(&value).map(qualified)).join(",") } else { value };
        let object = object_of(&key);
        (if taken.contains(&object) { key.replacen(&object, &format!("{object}@swarm"), 1) } else { key }, value)
    };
    own.into_iter().map(qualify).collect()
}

/// Removes the routers to Traefik's dashboard and its other own services. Those that redirect stay.
fn drop_internal_routers(all: &mut Labels, report: &mut Report) {
    for name in names(all, "http.routers") {
        let router = format!("http.routers.{name}");
        let service = format!("{router}.service");
        if all.get(&service).is_none_or(|target| !target.ends_with("@internal") || target == "noop@internal") {
            continue;
        }
        let middlewares =
            all.get(&format!("{router}.middlewares")).map_or_else(String::new, |list| list.to_lowercase());
        let redirects = items(&middlewares).filter_map(|reference| reference.split('@').next()).any(|middleware| {
            let is_its_redirect = |key: &String| {
                key.replace("@swarm", "").starts_with(&format!("http.middlewares.{middleware}.redirect"))
            };
            all.keys().any(is_its_redirect)
        });
        if redirects {
            all.insert(service, "noop@internal".to_owned());
        } else {
            take_section(all, &router);
            report.skip(&router, "it leads to Traefik itself; skep has a dashboard of its own");
        }
    }
}

fn adopt_certificates(traefik: &Installation, all: &mut Labels, plan: &mut Plan) -> Result<(), Stop> {
    let listed = names(all, "tls.certificates")
        .into_iter()
        .map(|name| (format!("tls.certificates.{name}"), Purpose::Certificate));
    let default = ("tls.stores.default.defaultcertificate".to_owned(), Purpose::DefaultCertificate);
    for (section, purpose) in listed.chain([default]) {
        let options = take_section(all, &section);
        let (Some(chain), Some(key)) = (options.get("certfile"), options.get("keyfile")) else { continue };
        let name = if chain.contains("-----BEGIN") { section } else { chain.clone() };
        if let (Some(chain), Some(key)) = (traefik.pem(chain)?, traefik.pem(key)?) {
            plan.report.taken.insert(format!("certificate {name}"));
            plan.secrets.insert(format!("{name} with its key"), (purpose, format!("{key}\n{chain}")));
        } else {
            plan.report.leave(&name, "Traefik's container lacks the certificate or its key");
        }
    }
    Ok(())
}
