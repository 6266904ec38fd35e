//! Moves the labels of a sidecar, a Compose service that runs inside the tasks of another service, to that other
//! service. The routes and backups that these labels ask for then still work.

use std::collections::BTreeSet;

use skep_model::data::volume::mounts::FOLDERS_LABEL;
use skep_model::labels::PREFIX;
use skep_model::routing::other_proxy::is_label_of_a_proxy;
use skep_model::services::pod::labels::{INIT, SIDECARS, is_of_container};
use skep_model::services::service::ServiceSpec;
use skep_model::{Labels, STACK_LABEL};

use crate::input::{Input, Result, Service};

/// Beginnings of the labels that would act on the main container instead.
const NOT_MOVED: [&str; 4] = ["skep.image.", "skep.cron", INIT, SIDECARS];

pub(crate) fn merge(input: &Input<'_>, member: &mut Service<'_>, main: &mut ServiceSpec) -> Result<()> {
    let subject = format!("{} runs in the tasks of {}", member.key, main.short_name());
    let labels = &mut member.requested.spec.labels;
    if labels.keys().any(|key| is_label_of_a_proxy(key)) {
        name_traefik_services(labels);
        name_traefik_services(&mut main.labels);
    }
    for (key, value) in labels.extract_if(.., |key, _| !is_of_container(key) && key != STACK_LABEL) {
        if NOT_MOVED.iter().any(|beginning| key.starts_with(beginning)) {
            return Err(
                input.refuse_key(member.node, format!("{subject}, so it cannot have the label {key}: remove it"))
            );
        }
        let is_read = key.starts_with(PREFIX) || is_label_of_a_proxy(&key);
        let present = main.labels.entry(key.clone()).or_insert_with(|| value.clone());
        if key == FOLDERS_LABEL {
            *present = Vec::from_iter(BTreeSet::from_iter(present.split(',').chain(value.split(',')))).join(",");
        } else if is_read && *present != value {
            let way_out = "give them the same. Routes to several ports need Traefik's labels";
            return Err(input.refuse_key(member.node, format!("{subject}, which have another label {key}: {way_out}")));
        }
    }
    Ok(())
}

/// A router without a `service` means the only one among its labels. After the merge there are several.
fn name_traefik_services(labels: &mut Labels) {
    for protocol in ["http", "tcp", "udp"] {
        let names = |kind: &str| {
            let prefix = format!("traefik.{protocol}.{kind}.");
            BTreeSet::from_iter(
                labels.keys().filter_map(|key| Some(key.strip_prefix(&prefix)?.split_once('.')?.0.to_owned())),
            )
        };
        let (routers, services) = (names("routers"), Vec::from_iter(names("services")));
        let [only] = &services[..] else { continue };
        for router in routers {
            labels.entry(format!("traefik.{protocol}.routers.{router}.service")).or_insert_with(|| only.clone());
        }
    }
}
