//! Tests that a stack file gives the same services as with `docker stack deploy`, so that skep can take over such a
//! stack without a restart.

use serde_json::Value;
use skep_model::containers::reference::Reference;
use skep_model::services::extras::keep_equivalent_template;
use skep_model::services::task::{ConfigReference, SecretReference};

use super::*;

const STACK: &str = include_str!("stock/stack.yaml");

fn sent(kind: &str) -> Vec<Value> {
    let requests: Value = serde_json::from_str(include_str!("stock/requests.json")).unwrap();
    requests[kind].as_array().unwrap().clone()
}

fn stock_services() -> Vec<ServiceSpec> {
    let parse = |body| serde_json::from_value::<skep_api::service::ServiceSpec>(body).unwrap();
    sent("Services").into_iter().map(|body| parse(body).try_into().unwrap()).collect()
}

/// Fills in whby admission control adds, with the ids that the stock CLI was given.
fn admitted(requested: &ServiceRequest, stock: &ServiceSpec) -> ServiceSpec {
    let mut spec = requested.spec.clone();
    let (container, id) = (&mut spec.task.container, "a".repeat(25));
    container.image = container.image.parse::<Reference>().unwrap().familiar();
    for (secret_name, file) in requested.secrets.iter().cloned() {
        container.secrets.push(SecretReference { secret_id: id.parse().unwrap(), secret_name, file });
    }
    for (config_name, file) in requested.configs.iter().cloned() {
        container.configs.push(ConfigReference { config_id: id.parse().unwrap(), config_name, file });
    }
    keep_equivalent_template(&mut spec, stock);
    spec
}

fn ours(compose: &str) -> Translation {
    of_files(&folder(compose, &[("stack.yaml", "text")]))
}

#[test]
fn every_service_keeps_the_template_mode_ports_and_labels_of_the_stock_cli() {
    let translation = ours(STACK);
    let stock_services = stock_services();
    assert_eq!(stock_services.len(), translation.requested.services.len());
    for stock in stock_services {
        let spec = admitted(&translation.requested.services[&stock.name], &stock);
        assert_eq!(spec.task, stock.task);
        assert_eq!((spec.mode, &spec.endpoint), (stock.mode, &stock.endpoint));
        assert!(stock.update.is_none() || stock.update == spec.update, "{}", stock.name);
        let mut labels = spec.labels;
        labels.retain(|key, _| !key.starts_with("skep.volume."));
        assert_eq!(labels, stock.labels);
    }
}

#[test]
fn a_real_change_in_the_file_is_no_take_over() {
    let stock = stock_services().into_iter().find(|spec| spec.name == "shop_db").unwrap();
    for (old, new) in [("restart: always", "restart: on-failure"), ("/dumps\n", "/dumps:ro\n"), ("rslave", "rshared")] {
        let translation = ours(&STACK.replace(old, new));
        assert_ne!(admitted(service(&translation, "db"), &stock).task, stock.task, "{new}");
    }
}

#[test]
fn the_networks_are_those_of_the_stock_cli() {
    let networks = ours(STACK).requested.networks;
    assert_eq!(networks.len(), sent("Networks").len());
    for (ours, stock) in networks.iter().zip(sent("Networks")) {
        let options = serde_json::from_value::<Option<skep_model::Labels>>(stock["Options"].clone()).unwrap();
        assert_eq!((ours.name.as_str(), ours.driver.as_str()), (stock["Name"].as_str().unwrap(), "overlay"));
        assert_eq!(serde_json::to_value(&ours.labels).unwrap(), stock["Labels"]);
        assert_eq!((&ours.driver_options, ours.internal), (&options.unwrap_or_default(), stock["Internal"] == true));
        assert_eq!(
            ours.subnet.map(|subnet| subnet.to_string()).as_deref(),
            stock["IPAM"]["Config"][0]["Subnet"].as_str()
        );
    }
}

#[test]
fn admission_accepts_a_stack_with_every_kind_of_object() {
    let compose = STACK.replace("theirs: { external: true }", "theirs: { file: stack.yaml }");
    let compose = compose.replace("- kept:/kept:nocopy", "- ./stack.yaml:/seed");
    assert_eq!(admission::plan(of_files(&folder(&compose, &[("stack.yaml", "text")])).requested), Ok(()));
}
