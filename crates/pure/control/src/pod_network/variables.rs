//! Builds the environment variables with the addresses of Services, which Kubernetes gives to every container.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};

use skep_model::kubernetes::services::{API_SERVICE, ClusterService};
use skep_store::View;

use super::services::Services;
use super::sources::Sources;

type Lines = Arc<Vec<String>>;

/// The variables of each namespace that has Services, made on first use. Views share them until a Service is written.
#[derive(Clone)]
struct Variables {
    sources: Arc<Sources>,
    api: Option<Ipv4Addr>,
    by_namespace: Arc<BTreeMap<String, OnceLock<Lines>>>,
    of_api: Lines,
}

impl Variables {
    fn of(view: &View, earlier: Option<&Self>) -> Self {
        let sources = Sources::of(view);
        let api = view.api_address();
        if let Some(same) = earlier.filter(|earlier| earlier.sources == sources && earlier.api == api) {
            return same.clone();
        }
        let names = view.all::<ClusterService>().filter_map(|stored| stored.name.split_once('/'));
        let by_namespace = Arc::new(names.map(|(namespace, _)| (namespace.to_owned(), OnceLock::new())).collect());
        Self { sources, api, by_namespace, of_api: lines(view, "") }
    }
}

/// Returns those of the API and of the namespace's Services. An empty namespace has none.
pub(crate) fn service_variables(view: &View, namespace: &str) -> Lines {
    let variables = view.revised(Variables::of);
    let own = variables.by_namespace.get(namespace);
    own.map_or(&variables.of_api, |own| own.get_or_init(|| lines(view, namespace))).clone()
}

fn lines(view: &View, namespace: &str) -> Lines {
    let mut variables = BTreeMap::new();
    for (key, service) in &Services::of(view).0 {
        let Some((_, name)) = key.split_once('/').filter(|(own, _)| *own == namespace || key == API_SERVICE) else {
            continue;
        };
        let Some((address, first)) = service.spec.address.zip(service.spec.ports.first()) else { continue };
        let mut add = |suffix: &str, value: String| {
            variables.insert(format!("{name}_{suffix}").to_uppercase().replace('-', "_"), value);
        };
        add("SERVICE_HOST", address.to_string());
        add("SERVICE_PORT", first.port.to_string());
        add("PORT", format!("{}://{address}:{}", first.protocol, first.port));
        for port in &service.spec.ports {
            let (number, protocol) = (port.port, port.protocol);
            if !port.name.is_empty() {
                add(&format!("SERVICE_PORT_{}", port.name), number.to_string());
            }
            let link = format!("PORT_{number}_{protocol}");
            add(&link, format!("{protocol}://{address}:{number}"));
            add(&format!("{link}_PROTO"), protocol.to_string());
            add(&format!("{link}_PORT"), number.to_string());
            add(&format!("{link}_ADDR"), address.to_string());
        }
    }
    Arc::new(variables.iter().map(|(name, value)| format!("{name}={value}")).collect())
}
