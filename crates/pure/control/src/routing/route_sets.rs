//! Prepares the routes of Kubernetes' objects for the proxies, with the parts of Secrets that they name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::data::DataSet;
use skep_model::proxy::{HOSTS_LABEL, Purpose, RoutedService};
use skep_model::route_set::{RouteFilter, RouteSet, password_file};
use skep_model::secret::Secret;
use skep_model::{SecretId, ServiceId};
use skep_store::{Event, Object, View};

/// The keys of a Secret that a proxy can get.
const CHAIN: &str = "tls.crt";
const PRIVATE_KEY: &str = "tls.key";
const PASSWORDS: &str = "auth";

pub(super) fn exist(view: &View) -> bool {
    view.all::<RouteSet>().any(|stored| !stored.spec.routes.is_empty())
}

/// Each object travels like a service, under an id that is made of its name.
pub(super) fn routed(view: &View) -> impl Iterator<Item = (ServiceId, Arc<RoutedService>)> {
    view.all::<RouteSet>().filter(|stored| !stored.spec.routes.is_empty()).filter_map(|stored| {
        let routed = RoutedService {
            name: stored.name.to_owned(),
            stack: ObjectName::parse(stored.name)?.namespace,
            network: view.pod_network().map(|network| network.id.clone()),
            routes: Some(Box::new(stored.spec.clone())),
            ..RoutedService::default()
        };
        Some((SecretId::derived_from(stored.name).as_str().parse().ok()?, Arc::new(routed)))
    })
}

/// Returns the certificates and password files that routes name and that exist.
pub(crate) fn secrets(view: &View) -> Vec<Secret> {
    let mut certificates = BTreeMap::<&String, BTreeSet<&str>>::new();
    let mut password_files = BTreeSet::new();
    for stored in view.all::<RouteSet>() {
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
        let mut secret = wrap(Purpose::Certificate, name.trim_start_matches("secrets/"), &bundle);
        secret.labels.insert(HOSTS_LABEL.to_owned(), Vec::from_iter(hosts).join(","));
        Some(secret)
    });
    let file = |name: &String| Some(wrap(Purpose::File, &password_file(name), entry(view, name, PASSWORDS)?));
    certificates.chain(password_files.into_iter().filter_map(file)).collect()
}

fn entry<'a>(view: &'a View, data_set: &str, key: &str) -> Option<&'a str> {
    str::from_utf8(&view.get::<DataSet>(data_set)?.spec.entries.get(key)?.0).ok()
}

fn wrap(purpose: Purpose, name: &str, text: &str) -> Secret {
    Secret { name: name.to_owned(), ..Secret::for_proxy(SecretId::derived_from(name), purpose, name, text) }
}

pub(super) fn depend_on(event: &Event) -> bool {
    let Object::Resource(old, new) = &event.object else { return false };
    let mut data_sets = [old, new].into_iter().flatten().filter_map(|resource| resource.of_kind::<DataSet>());
    event.is_about::<RouteSet>()
        || data_sets.any(|stored| [CHAIN, PASSWORDS].iter().any(|key| stored.spec.entries.contains_key(*key)))
}
