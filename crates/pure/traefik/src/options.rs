//! Adapts Traefik's options to skep's proxy: sets the ports of entry points, turns the files that options name into
//! secrets, and removes the options that the proxy refuses.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use skep_model::Labels;
use skep_model::routing::proxy::Purpose;
use skep_routes::settings::key_of;
use skep_routes::unneeded;

use crate::{Installation, Plan, Report, Stop, items, names, take_section};

/// Ends of the keys whose values are paths.
const FILE_OPTIONS: [&str; 5] = [".usersfile", ".cafiles", ".rootcas", ".cacertificates", ".tls.ca"];

/// Returns the beginning of a key that names a router, an entry point or another object.
pub(crate) fn object_of(key: &str) -> String {
    let length = match key.split('.').next() {
        Some("http" | "tcp" | "udp" | "tls") => 3,
        Some("entrypoints" | "certificatesresolvers" | "providers") => 2,
        _ => 1,
    };
    Vec::from_iter(key.split('.').take(length)).join(".")
}

fn port_of(address: &str) -> Option<u16> {
    address.trim().trim_end_matches("/tcp").rsplit(':').next()?.parse().ok()
}

/// Gives each entry point the port under which it is published, and removes those that are not.
pub(crate) fn adopt_entry_points(
    traefik: &Installation,
    settings: &mut Labels,
    report: &mut Report,
) -> Result<(), Stop> {
    if ["defaultentrypoints", "docker"].iter().any(|section| settings.keys().any(|key| object_of(key) == *section)) {
        return Err(Stop::Cannot(format!(
            "{} has the options of Traefik v1; pass them to `skep settings set proxy.…`, and remove it",
            traefik.name
        )));
    }
    if names(settings, "entrypoints").is_empty() {
        settings.insert("entrypoints.http.address".to_owned(), ":80".to_owned());
    }
    for name in names(settings, "entrypoints") {
        let section = format!("entrypoints.{name}");
        let address = settings.get(&format!("{section}.address")).cloned().unwrap_or_default();
        let port = traefik.ports.iter().find(|port| port.is_tcp && Some(port.target) == port_of(&address));
        if let Some(port) = port {
            let published = port.published;
            let address = port.address.map_or(format!(":{published}"), |ip| SocketAddr::new(ip, published).to_string());
            settings.insert(format!("{section}.address"), address);
            report.ports.insert(published);
            continue;
        }
        take_section(settings, &section);
        if address.ends_with("/udp") {
            report.leave(&section, "the proxy does not route UDP");
        } else {
            report.leave(&section, "its port is not published, and the proxy would open it on every host");
        }
    }
    if report.ports.is_empty() {
        return Err(Stop::Cannot(format!(
            "{} publishes no port of an entry point; pass its flags to `skep settings set proxy.…`, and remove it",
            traefik.name
        )));
    }
    for port in traefik
        .ports
        .iter()
        .filter(|port| !port.is_tcp || !report.ports.contains(&port.published))
        .copied()
        .collect::<Vec<_>>()
    {
        let protocol = if port.is_tcp { "tcp" } else { "udp" };
        report.skip(
            &format!("port {}/{protocol}", port.published),
            "no entry point is taken over for it; it stays with Traefik",
        );
    }
    Ok(())
}

/// Makes secrets of the files that the settings and the labels of other services name.
pub(crate) fn adopt_files(traefik: &Installation, settings: &mut Labels, plan: &mut Plan) -> Result<(), Stop> {
    let names_files = |key: &str| FILE_OPTIONS.iter().any(|end| key.to_lowercase().ends_with(end));
    for (key, value) in settings.iter_mut().filter(|(key, value)| names_files(key) && value.contains("-----BEGIN")) {
        let path = format!("/inline/{key}");
        let content = std::mem::replace(value, path.clone()).replace(",-----BEGIN", "\n-----BEGIN");
        plan.secrets.insert(path, (Purpose::File, content));
    }
    let labels = traefik.routed.iter().flatten().filter(|(key, _)| key.to_lowercase().starts_with("traefik."));
    for (_, value) in settings.iter().chain(labels).filter(|(key, value)| names_files(key) && !value.contains('\n')) {
        for path in items(value) {
            if plan.secrets.contains_key(path) {
                continue;
            }
            match traefik.text(path)?.filter(|text| !text.is_empty()) {
                Some(text) => {
                    plan.secrets.insert(path.to_owned(), (Purpose::File, text));
                    plan.report.taken.insert(format!("file {path}"));
                }
                None => plan.report.leave(path, "Traefik's container has no text file there"),
            }
        }
    }
    Ok(())
}

/// Removes the options that are not needed, and those that the proxy refuses. Routers, middlewares, services and
/// checks of clients stay with their problems, because without them a request would get less protection.
pub(crate) fn sift(settings: &mut Labels, plan: &mut Plan) {
    let report = &mut plan.report;
    *settings = std::mem::take(settings).into_iter().map(|(key, value)| (key_of(&key), value)).collect();
    settings.retain(|key, _| {
        let reason = unneeded::reason(key);
        reason.filter(|_| !key.starts_with("providers.file")).inspect(|reason| report.skip(key, reason));
        reason.is_none()
    });
    let is_definition = |key: &str| {
        let kind = key.split('.').nth(1).filter(|_| key.starts_with("http.") || key.starts_with("tcp."));
        matches!(kind, Some("routers" | "middlewares" | "services"))
    };
    let files = plan.files();
    loop {
        let mut others = settings.clone();
        others.retain(|key, _| !is_definition(key));
        let count = settings.len();
        for problem in skep_routes::compile(&others, [], &files).problems {
            let Some((keys, reason)) = problem.text.split_once(": ") else { continue };
            for key in keys.split(", ").filter(|key| !key.contains(".clientauth")) {
                let is_removed = settings.remove(key).is_some();
                // An option that is missing takes its section with it.
                let section = key.rsplit_once('.').map_or(key, |(section, _)| section);
                if is_removed {
                    plan.report.leave(key, reason);
                } else if !take_section(settings, section).is_empty() {
                    plan.report.leave(section, &problem.text);
                }
            }
        }
        if settings.len() == count {
            return;
        }
    }
}

/// Adds the present settings that Traefik's do not replace. Resolvers are joined option by option, so that a DNS hook
/// can be set beforehand.
pub(crate) fn merge(present: &Labels, mut settings: Labels) -> Labels {
    let address_port = |(key, address): (&String, &String)| {
        Some((
            object_of(key),
            port_of(address).filter(|_| key.starts_with("entrypoints.") && key.ends_with(".address"))?,
        ))
    };
    let ports: BTreeSet<u16> = settings.iter().filter_map(address_port).map(|(_, port)| port).collect();
    let mut replaced: BTreeSet<String> = settings.keys().map(|key| object_of(key)).collect();
    replaced.retain(|object| !object.starts_with("certificatesresolvers."));
    replaced
        .extend(present.iter().filter_map(address_port).filter(|(_, port)| ports.contains(port)).map(|(name, _)| name));
    for (key, value) in present {
        let switches_off = key == "enabled" && !matches!(&*value.to_lowercase(), "true" | "1");
        if !replaced.contains(&object_of(key)) && !switches_off {
            settings.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    settings
}
