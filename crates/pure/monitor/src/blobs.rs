//! Lists secrets and configs for clients. All versions of a secret or config share one row.
//!
//! A deploy also creates configs that only carry a Compose project's files to the nodes. These configs are not listed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::STACK_LABEL;
use skep_model::containers::secret::Blob;
use skep_model::monitoring::overview::BlobRow;
use skep_store::View;

/// Names of services, by the id of a secret or config that they use.
type Users<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

pub fn secrets(view: &View) -> Vec<BlobRow> {
    let users = users(view);
    let names = BTreeSet::from_iter(view.secrets().map(|secret| secret.plain_name()));
    names.into_iter().filter_map(|name| row(&view.secret_versions(name), &users)).collect()
}

pub fn configs(view: &View) -> Vec<BlobRow> {
    let users = users(view);
    let names = BTreeSet::from_iter(view.configs().map(|config| config.plain_name()));
    names.into_iter().filter_map(|name| row(&view.config_versions(name), &users)).collect()
}

fn users(view: &View) -> Users<'_> {
    let mut users = Users::new();
    for service in view.services() {
        for container in service.spec.task.containers() {
            let secrets = container.secrets.iter().map(|used| used.secret_id.as_str());
            for id in secrets.chain(container.configs.iter().map(|used| used.config_id.as_str())) {
                users.entry(id).or_default().insert(&service.spec.name);
            }
        }
    }
    users
}

/// The first of `versions` is the one in use.
fn row<Id: ToString>(versions: &[&Arc<Blob<Id>>], users: &Users<'_>) -> Option<BlobRow> {
    let blob = versions.first().filter(|blob| !blob.is_shipped())?;
    let services = versions.iter().filter_map(|version| users.get(version.id.to_string().as_str())).flatten();
    Some(BlobRow {
        name: blob.plain_name().to_owned(),
        id: blob.id.to_string(),
        version: blob.number(),
        stack: blob.labels.get(STACK_LABEL).cloned().unwrap_or_default(),
        updated_at: blob.meta.created_at.to_string(),
        services: BTreeSet::from_iter(services).into_iter().map(|name| (*name).to_owned()).collect(),
    })
}
