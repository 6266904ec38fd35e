//! The `ConfigMaps` and Secrets that skep computes instead of storing: the `ConfigMap` with the swarm's root
//! certificate, and Docker's secrets and configs, which are shown without their data.

use serde_json::{Value, json};
use skep_model::STACK_LABEL;
use skep_model::containers::secret::Blob;
use skep_model::kubernetes::data_set::{ROOT_CA_KEY, ROOT_CA_NAME};
use skep_store::View;

use crate::kind::Scope;
use crate::{meta, names, namespaces};

pub(super) fn config_maps(view: &View, scope: Scope<'_>) -> Vec<Value> {
    let root = |namespace: String| {
        let cluster = view.cluster().filter(|_| scope.has(&namespace, ROOT_CA_NAME))?;
        let (created, index) = namespaces::origin(view, &namespace);
        let seed = format!("root certificate in {namespace}");
        let mut object =
            meta::derived("configmaps", &namespace, ROOT_CA_NAME, &seed, created, index.max(cluster.meta.version));
        object["data"] = json!({ROOT_CA_KEY: cluster.root_ca.cert_pem});
        Some(object)
    };
    let configs = view.configs().filter_map(|config| of_docker("configmaps", config, scope));
    namespaces::names(view).into_iter().filter_map(root).chain(configs).collect()
}

pub(super) fn secrets(view: &View, scope: Scope<'_>) -> Vec<Value> {
    let mut secrets = Vec::from_iter(view.secrets().filter_map(|secret| of_docker("secrets", secret, scope)));
    secrets.iter_mut().for_each(|secret| secret["type"] = "docker.com/secret".into());
    secrets
}

fn of_docker<Id: ToString>(plural: &str, blob: &Blob<Id>, scope: Scope<'_>) -> Option<Value> {
    let namespace = namespaces::of_stack(blob.labels.get(STACK_LABEL).map(String::as_str));
    let name = names::dns_name(&blob.name);
    let is_shown = scope.has(&namespace, &name) && !blob.is_shipped();
    is_shown.then(|| {
        meta::derived(plural, &namespace, &name, &blob.id.to_string(), blob.meta.created_at, blob.meta.version)
    })
}
