//! Reads the service labels that define a container's probes: `skep.probe.KIND` and `skep.probe.KIND.timing`, where
//! `KIND` is `startup`, `readiness` or `liveness`.

use std::time::Duration;

use crate::Labels;
use crate::error::{Invalid, invalid};
use crate::services::lifecycle::{Probe, ProbeKind, ProbeProtocol, ProbeTest};
use crate::time::duration_within;

const SHORTEST: Duration = Duration::from_millis(100);
const LONGEST: Duration = Duration::from_hours(1);
const MAX_THRESHOLD: u32 = 10_000;
/// Limit of a path or of the name of a gRPC service, in bytes.
const MAX_PATH: usize = 1024;
const TEST_FORMS: &str = "http://:8080/ready, https://:8443/ready, tcp://:5432, grpc://:50051 or cmd:pg_isready";
const TIMING_FORM: &str = "must be like delay=0s,interval=10s,timeout=1s,failures=3,successes=1, with times from 100ms \
                           to 1h and counts from 1 to 10000";

pub(super) fn read(labels: &Labels, kind: ProbeKind) -> Result<Option<Probe>, Invalid> {
    let key = format!("skep.probe.{}", kind.as_str());
    let timing = labels.get(&format!("{key}.timing"));
    let Some(text) = labels.get(&key) else {
        return timing.map_or(Ok(None), |_| invalid(format!("label {key}.timing needs the label {key}")));
    };
    let test =
        parse_test(text.trim()).ok_or_else(|| Invalid(format!("label {key}={text}: must be like {TEST_FORMS}")))?;
    // A start is awaited closely, for five minutes. The others have the defaults of Kubernetes.
    let (seconds, failures) = if kind == ProbeKind::Startup { (1, 300) } else { (10, 3) };
    let mut probe = Probe {
        test,
        delay: Duration::ZERO,
        interval: Duration::from_secs(seconds),
        timeout: Duration::from_secs(1),
        failures,
        successes: 1,
    };
    for option in timing.iter().flat_map(|timing| timing.split(',')) {
        set_option(&mut probe, option.trim())
            .ok_or_else(|| Invalid(format!("label {key}.timing has {option:?}: it {TIMING_FORM}")))?;
    }
    if kind == ProbeKind::Liveness && probe.successes != 1 {
        return invalid(format!("label {key}.timing: only failures count for liveness; remove successes"));
    }
    Ok(Some(probe))
}

/// Reads a JSON list of words, or else a command for the container's shell.
pub(super) fn parse_command(text: &str) -> Option<Vec<String>> {
    let text = text.trim();
    // `[ -e /ready ]` is a command for the shell.
    let is_list = text.strip_prefix('[').is_some_and(|rest| rest.starts_with(['"', ']']));
    match serde_json::from_str::<Vec<String>>(text) {
        Ok(words) => (!words.is_empty()).then_some(words),
        Err(_) if is_list || text.is_empty() => None,
        Err(_) => Some(["/bin/sh", "-c", text].map(str::to_owned).into()),
    }
}

fn parse_test(text: &str) -> Option<ProbeTest> {
    if let Some(command) = text.strip_prefix("cmd:") {
        return parse_command(command).map(ProbeTest::Command);
    }
    let (scheme, rest) = text.split_once("://")?;
    let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = address.split_once(':')?;
    let is_url_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/?%".contains(&byte);
    if !matches!(host, "" | "localhost" | "127.0.0.1") || path.len() > MAX_PATH || !path.bytes().all(is_url_byte) {
        return None;
    }
    let protocol = match scheme {
        "tcp" if path.is_empty() => ProbeProtocol::Tcp,
        "http" | "https" => {
            ProbeProtocol::Http { path: format!("/{path}"), has_tls: scheme == "https", headers: Vec::new() }
        }
        "grpc" => ProbeProtocol::Grpc { service: path.to_owned() },
        _ => return None,
    };
    let port = port.parse().ok().filter(|port| *port != 0)?;
    Some(ProbeTest::Network { port, on_loopback: !host.is_empty(), protocol })
}

fn set_option(probe: &mut Probe, option: &str) -> Option<()> {
    let (name, value) = option.split_once('=')?;
    let count = || value.parse().ok().filter(|count| (1..=MAX_THRESHOLD).contains(count));
    match name {
        "delay" => probe.delay = duration_within(value, Duration::ZERO..=LONGEST)?,
        "interval" => probe.interval = duration_within(value, SHORTEST..=LONGEST)?,
        "timeout" => probe.timeout = duration_within(value, SHORTEST..=LONGEST)?,
        "failures" => probe.failures = count()?,
        "successes" => probe.successes = count()?,
        _ => return None,
    }
    Some(())
}
