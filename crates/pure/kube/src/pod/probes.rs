//! Compiles a Kubernetes container's probes and its `postStart` and `preStop` hooks to skep's own types.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use skep_model::kubernetes::pod_setup::{MAX_WORD_BYTES, expand};
use skep_model::services::lifecycle::{Hook, HookAction, Lifecycle, Probe, ProbeProtocol, ProbeTest};

use super::values::{number, seconds};
use crate::json::Json;

/// Programs keep requests with this agent out of their logs.
const USER_AGENT: &str = "kube-probe/1.34";

/// An error has the field and the reason.
pub(super) fn lifecycle(container: &Value) -> Result<Lifecycle, (&'static str, String)> {
    let probe = |key: &'static str| {
        container.get(key).map(|given| probe(container, given)).transpose().map_err(|why| (key, why))
    };
    let hooks = |key: &str| {
        let hook = container["lifecycle"].get(key).map(|given| hook(container, given)).transpose();
        hook.map(Vec::from_iter).map_err(|why| ("lifecycle", why))
    };
    Ok(Lifecycle {
        name: container["name"].text().to_owned(),
        startup: probe("startupProbe")?,
        readiness: probe("readinessProbe")?,
        liveness: probe("livenessProbe")?,
        post_start: hooks("postStart")?,
        pre_stop: hooks("preStop")?,
        ..Lifecycle::default()
    })
}

fn probe(container: &Value, given: &Value) -> Result<Probe, String> {
    let positive = |key: &str, default: u32| number(&given[key]).filter(|count| *count > 0).unwrap_or(default);
    Ok(Probe {
        test: match given.get("exec") {
            Some(exec) => ProbeTest::Command(command(container, exec).ok_or("the command is too long")?),
            None => connection(container, given)?,
        },
        delay: seconds(&given["initialDelaySeconds"], 0),
        interval: Duration::from_secs(positive("periodSeconds", 10).into()),
        timeout: Duration::from_secs(positive("timeoutSeconds", 1).into()),
        failures: positive("failureThreshold", 3),
        successes: positive("successThreshold", 1),
    })
}

/// As in Kubernetes, `$(NAME)` in a probe knows only the variables that have a plain value.
fn command(container: &Value, exec: &Value) -> Option<Vec<String>> {
    let entries = container["env"].items().iter();
    let plain = BTreeMap::from_iter(
        entries.filter_map(|entry| Some((entry["name"].text(), entry["value"].as_str()?.to_owned()))),
    );
    let mut room = MAX_WORD_BYTES;
    let expanded = |word: &Value| {
        let word = expand(word.text(), &mut |name| plain.get(name))?;
        room = room.checked_sub(word.len())?;
        Some(word)
    };
    exec["command"].items().iter().map(expanded).collect()
}

fn hook(container: &Value, given: &Value) -> Result<Hook, String> {
    let action = match (given.get("exec"), given.get("sleep")) {
        (Some(_), _) => None,
        (_, Some(sleep)) => Some(HookAction::Sleep(seconds(&sleep["seconds"], 0))),
        (None, None) => Some(HookAction::Request(connection(container, given)?)),
    };
    Ok(Hook { command: given["exec"]["command"].texts(), action, ..Hook::default() })
}

fn connection(container: &Value, given: &Value) -> Result<ProbeTest, String> {
    let (target, protocol) = match (given.get("httpGet"), given.get("grpc"), given.get("tcpSocket")) {
        (Some(get), ..) => (get, http(get)),
        (_, Some(grpc), _) => (grpc, ProbeProtocol::Grpc { service: grpc["service"].text().to_owned() }),
        (.., Some(socket)) => (socket, ProbeProtocol::Tcp),
        (None, None, None) => return Err("must specify a handler type".to_owned()),
    };
    let port = &target["port"];
    let named = container["ports"].items().iter().find(|listed| listed.get("name") == Some(port));
    let port = number(named.map_or(port, |listed| &listed["containerPort"]))
        .ok_or(format!("the container has no port {port}"))?;
    match target["host"].text() {
        host @ ("" | "localhost") => Ok(ProbeTest::Network { port, on_loopback: !host.is_empty(), protocol }),
        host => {
            let address = host
                .parse()
                .map_err(|_| format!("the host {host} must be an IPv4 address: give a name in the header Host"))?;
            Ok(ProbeTest::Remote { address, port, protocol })
        }
    }
}

fn http(get: &Value) -> ProbeProtocol {
    let header = |entry: &Value| (entry["name"].text().to_lowercase(), entry["value"].text().to_owned());
    let mut headers = Vec::from_iter(get["httpHeaders"].items().iter().map(header));
    if headers.iter().all(|(name, _)| name != "user-agent") {
        headers.push(("user-agent".to_owned(), USER_AGENT.to_owned()));
    }
    let path = get["path"].text().replace(' ', "%20");
    let path = if path.starts_with('/') { path } else { format!("/{path}") };
    ProbeProtocol::Http { path, has_tls: get["scheme"] == "HTTPS", headers }
}
