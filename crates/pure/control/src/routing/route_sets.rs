//! Prepares the routes of Kubernetes objects, such as Ingresses, for the hosts' proxies. Also collects the certificates
//! and password files that these routes need from Secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_access::token::digest;
use skep_model::containers::secret::Secret;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::data::DataSet;
use skep_model::kubernetes::route_set::{RouteFilter, RouteSet, SecretFile, password_file};
use skep_model::resource::{Body, Resource, Stored};
use skep_model::routing::certificate_request::{AUTHORITY, CHAIN, CertificateIssuer, CertificateRequest, PRIVATE_KEY};
use skep_model::routing::proxy::{HOSTS_LABEL, Purpose, RoutedService};
use skep_model::{SecretId, ServiceId};
use skep_routes::middleware::PLAIN;
use skep_store::{Event, Object, View};

use super::external_names;

/// The key of a Secret with the password file of an Ingress.
const PASSWORDS: &str = "auth";

/// Whether some object needs the proxy's ports: for its routes, or for the challenges of its certificate.
pub(super) fn exist(view: &View) -> bool {
    let proves_by_http = |issuer: &str| match view.get::<CertificateIssuer>(issuer).map(|stored| stored.spec) {
        Some(CertificateIssuer::Acme { solvers, .. }) => {
            solvers.iter().any(|solver| solver.options.contains_key("httpchallenge"))
        }
        _ => false,
    };
    view.all::<RouteSet>().any(|stored| stored.spec.has_routers())
        || view
            .all::<CertificateRequest>()
            .any(|stored| stored.spec.is_approved && proves_by_http(&stored.spec.requested.issuer))
}

/// Each object travels like a service, under an id that is made of its name.
pub(super) fn routed(view: &View) -> impl Iterator<Item = (ServiceId, Arc<RoutedService>)> {
    // A TLSStore orders certificates for the routes of others.
    let sets = view.all::<RouteSet>().filter(|stored| {
        !stored.spec.routes.is_empty() || !stored.spec.definitions.is_empty() || stored.name.starts_with("tlsstores/")
    });
    sets.filter_map(|stored| {
        let mut routes = Box::new(stored.spec.clone());
        for backend in routes.backends_mut() {
            if let Ok(resolved) = external_names::resolve(view, backend) {
                *backend = resolved;
            }
        }
        let routed = RoutedService {
            name: stored.name.to_owned(),
            stack: ObjectName::parse(stored.name)?.namespace,
            network: view.pod_network().map(|network| network.id.clone()),
            routes: Some(routes),
            ..RoutedService::default()
        };
        Some((SecretId::derived_from(stored.name).as_str().parse().ok()?, Arc::new(routed)))
    })
}

/// Returns the certificates and password files that routes name and that exist.
pub(crate) fn secrets(view: &View) -> Vec<Secret> {
    let mut certificates = BTreeMap::<&String, BTreeSet<&str>>::new();
    let mut password_files = BTreeSet::new();
    let mut files = BTreeSet::new();
    let mut default = None;
    for stored in view.all::<RouteSet>() {
        files.extend(&stored.spec.files);
        default = default.or(stored.spec.default_certificate.as_ref());
        for (name, hosts) in &stored.spec.certificates {
            certificates.entry(name).or_default().extend(hosts.iter().map(String::as_str));
        }
        password_files.extend(stored.spec.filters().filter_map(|filter| match filter {
            RouteFilter::BasicAuth { users, .. } => Some(users),
            _ => None,
        }));
    }
    let certificates = certificates.into_iter().filter_map(|(name, hosts)| {
        let bundle = format!("{}\n{}", entry(view, name, PRIVATE_KEY)?, entry(view, name, CHAIN)?);
        let purpose = if default == Some(name) { Purpose::DefaultCertificate } else { Purpose::Certificate };
        let mut secret = wrap(purpose, name.trim_start_matches("secrets/"), &bundle);
        secret.labels.insert(HOSTS_LABEL.to_owned(), Vec::from_iter(hosts).join(","));
        Some(secret)
    });
    let file = |name: &String| Some(wrap(Purpose::File, &password_file(name), entry(view, name, PASSWORDS)?));
    let files = files.into_iter().filter_map(|(part, name)| {
        Some(wrap(Purpose::File, &part.name(name), &part_of(&view.get::<DataSet>(name)?, *part)?))
    });
    certificates.chain(password_files.into_iter().filter_map(file)).chain(files).collect()
}

/// Reads a Secret as Traefik does.
fn part_of(secret: &Stored<'_, DataSet>, part: SecretFile) -> Option<String> {
    let data = secret.spec;
    let only_entry = || if data.entries.len() == 1 { data.text(data.entries.keys().next()?) } else { None };
    match (part, data.text("username").zip(data.text("password"))) {
        (SecretFile::Authorities, _) => {
            data.text("tls.ca").or(data.text(AUTHORITY)).or_else(only_entry).map(str::to_owned)
        }
        (SecretFile::Users, None) => only_entry().map(str::to_owned),
        (SecretFile::Users, Some((user, password))) => {
            // Every manager must compute the same file, so the salt is not random.
            let salt = digest(&format!("{} {}", secret.name, secret.meta.created_at.0));
            let sum = digest(&format!("{salt}{password}"));
            Some(format!("{user}:{PLAIN}{salt}${sum}"))
        }
    }
}

fn entry<'a>(view: &'a View, data_set: &str, key: &str) -> Option<&'a str> {
    str::from_utf8(&view.get::<DataSet>(data_set)?.spec.entries.get(key)?.0).ok()
}

fn wrap(purpose: Purpose, name: &str, text: &str) -> Secret {
    Secret { name: name.to_owned(), ..Secret::for_proxy(SecretId::derived_from(name), purpose, name, text) }
}

pub(super) fn depend_on(event: &Event) -> bool {
    let Object::Resource(old, new) = &event.object else { return false };
    let is_input = |resource: &Arc<Resource>| match &resource.body {
        Body::RouteSet { .. } | Body::CertificateIssuer { .. } | Body::CertificateRequest { .. } => true,
        // Any key of a Secret may be a password file or a token, but not a release of Helm.
        Body::DataSet { .. } => resource.name.starts_with("secrets/") && !resource.name.contains("/sh.helm.release."),
        Body::ClusterService { spec, .. } => spec.external_name.is_some(),
        _ => false,
    };
    [old, new].into_iter().flatten().any(is_input)
}
