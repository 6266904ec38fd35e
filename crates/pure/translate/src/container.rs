//! Translates the Compose keys for a service's process: command, variables, labels, health check, name resolution and
//! logging.

use std::time::Duration;

use skep_compose::Node;
use skep_model::containers::container::{HealthConfig, LOG_DRIVERS};
use skep_model::networking::dns::{invalid_name_server, is_name_server};
use skep_model::routing::other_proxy::is_label_of_a_proxy;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{ContainerSpec, DnsConfig, LogDriver};
use skep_model::{Labels, labels};

use crate::input::{Input, Result, Service};
use crate::template::escape;
use crate::values::{extra_hosts, given, int, scalar, string, string_map, strings, ulimits};

pub(crate) fn translate(input: &Input<'_>, service: &mut Service<'_>) -> Result<()> {
    let (node, spec) = (service.node, &mut service.requested.spec);
    if let Some(server) = node.list("dns").iter().find(|server| !is_name_server(&scalar(server))) {
        return Err(input.refuse(server, invalid_name_server(&server.shown())));
    }
    let dns = DnsConfig {
        nameservers: strings(node, "dns"),
        search: strings(node, "dns_search"),
        options: strings(node, "dns_opt"),
    };
    spec.task.container = ContainerSpec {
        command: strings(node, "entrypoint"),
        args: strings(node, "command"),
        hostname: escape(&string(node, "hostname")),
        env: node.map("environment").map(variable).collect(),
        dir: string(node, "working_dir"),
        user: string(node, "user"),
        groups: strings(node, "group_add"),
        tty: node.flag("tty"),
        open_stdin: node.flag("stdin_open"),
        read_only: node.flag("read_only"),
        init: node.get("init").and_then(Node::as_bool),
        stop_signal: string(node, "stop_signal"),
        stop_grace_period: input.duration(node, "stop_grace_period")?,
        healthcheck: node.get("healthcheck").map(|check| health(input, check)).transpose()?,
        hosts: extra_hosts(node).map(|(name, address)| format!("{address} {name}")).collect(),
        dns: (dns != DnsConfig::default()).then_some(dns),
        sysctls: string_map(node, "sysctls"),
        ulimits: ulimits(node),
        oom_score_adj: int(node, "oom_score_adj"),
        ..ContainerSpec::default()
    };
    spec.task.container.env.sort();
    spec.task.log_driver = given(node, "logging").map(|logging| log_driver(input, logging)).transpose()?;
    set_labels(input, node, spec);
    Ok(())
}

/// A name without a value removes the image's variable.
pub(crate) fn variable((name, value): (&str, &Node)) -> String {
    if value.is_null() { escape(name) } else { escape(&format!("{name}={}", scalar(value))) }
}

fn health(input: &Input<'_>, check: &Node) -> Result<HealthConfig> {
    if check.flag("disable") {
        return Ok(HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() });
    }
    let nanoseconds = |key: &str| {
        let duration = input.duration(check, key)?.unwrap_or(Duration::ZERO);
        Ok(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
    };
    Ok(HealthConfig {
        test: strings(check, "test"),
        interval: nanoseconds("interval")?,
        timeout: nanoseconds("timeout")?,
        start_period: nanoseconds("start_period")?,
        start_interval: nanoseconds("start_interval")?,
        retries: int(check, "retries"),
    })
}

fn log_driver(input: &Input<'_>, logging: &Node) -> Result<LogDriver> {
    let known: Vec<&str> = LOG_DRIVERS.into_iter().chain(["none"]).collect();
    let name = input.word(logging, "driver", &known)?.unwrap_or("");
    Ok(LogDriver { name: name.to_owned(), options: string_map(logging, "options") })
}

/// skep and the proxies of a swarm read the labels of services, and Compose files have them on containers.
fn set_labels(input: &Input<'_>, node: &Node, spec: &mut ServiceSpec) {
    let mut of_service = input.labels(node.get("deploy").unwrap_or(&Node::default()));
    let mut of_container = Labels::new();
    // A stack file that has routes in `deploy.labels` has its container's labels for another proxy.
    let has_routes = of_service.keys().any(|key| is_label_of_a_proxy(key));
    for (key, value) in input.labels(node) {
        let is_ours = key.starts_with(labels::PREFIX);
        if is_ours || (is_label_of_a_proxy(&key) && !has_routes) {
            of_service.entry(key.clone()).or_insert_with(|| value.clone());
        }
        if !is_ours {
            of_container.insert(key, value);
        }
    }
    (spec.labels, spec.task.container.labels) = (of_service, of_container);
}
