//! Sends spans and log records to an OpenTelemetry collector, as OTLP/HTTP with JSON.
//!
//! As in dockerd, the standard `OTEL_*` variables configure the export. Records are dropped while the collector is slow
//! or absent.

use std::sync::OnceLock;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};
use skep_model::Timestamp;
use skep_model::error::sentence;
use skep_os::clock::now;
use tokio::sync::mpsc;
use tracing::Level;

use crate::{Error, http};

/// Limit of the records that wait to be sent, for each signal.
const QUEUE: usize = 1024;
/// Pause between two requests, so that records are sent in batches.
const PAUSE: Duration = Duration::from_millis(500);

/// A kind of records, which OpenTelemetry calls a signal: traces or logs.
struct Signal {
    name: &'static str,
    /// Names of the three nested lists in a request's JSON: of resources, of scopes and of records.
    levels: [&'static str; 3],
    queue: OnceLock<mpsc::Sender<Value>>,
}

static TRACES: Signal =
    Signal { name: "traces", levels: ["resourceSpans", "scopeSpans", "spans"], queue: OnceLock::new() };
static LOGS: Signal =
    Signal { name: "logs", levels: ["resourceLogs", "scopeLogs", "logRecords"], queue: OnceLock::new() };

/// Starts an exporter for each signal that has an endpoint. Must be called in a tokio runtime.
pub fn start(hostname: &str) {
    let mut resource =
        json!({ "service.name": "skep", "service.version": env!("CARGO_PKG_VERSION"), "host.name": hostname });
    let name = variable("OTEL_SERVICE_NAME").map(|name| ("service.name".to_owned(), name));
    for (key, value) in pairs(variable("OTEL_RESOURCE_ATTRIBUTES")).into_iter().chain(name) {
        resource[key] = value.into();
    }
    for signal in [&TRACES, &LOGS] {
        if let Err(error) = signal.start(json!({ "attributes": attributes(&resource) })) {
            tracing::warn!(%error, signal = signal.name, "cannot start the OpenTelemetry exporter");
        }
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name.to_uppercase()).ok().filter(|value| !value.is_empty())
}

/// Parses `key=value,key=value`.
fn pairs(text: Option<String>) -> Vec<(String, String)> {
    let decode = |text: &str| percent_decode_str(text.trim()).decode_utf8_lossy().into_owned();
    let pairs = text.iter().flat_map(|list| list.split(',')).filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (decode(key), decode(value))).collect()
}

fn attributes(object: &Value) -> Value {
    let typed = |value: &Value| match value {
        Value::Bool(_) => json!({ "boolValue": value }),
        Value::String(_) => json!({ "stringValue": value }),
        _ if value.is_i64() => json!({ "intValue": value.to_string() }),
        _ => json!({ "stringValue": value.to_string() }),
    };
    object.as_object().into_iter().flatten().map(|(key, value)| json!({ "key": key, "value": typed(value) })).collect()
}

impl Signal {
    fn start(&'static self, resource: Value) -> Result<(), Error> {
        let name = self.name;
        let [resources, scopes, records] = self.levels;
        let own = |option: &str| variable(&format!("OTEL_EXPORTER_OTLP_{name}_{option}"));
        let shared = |option: &str| variable(&format!("OTEL_EXPORTER_OTLP_{option}"));
        let option = |option: &str| own(option).or(shared(option));
        let is_off = variable(&format!("OTEL_{name}_EXPORTER")).as_deref() == Some("none")
            || variable("OTEL_SDK_DISABLED").as_deref() == Some("true");
        let shared_url = shared("ENDPOINT").map(|base| format!("{}/v1/{name}", base.trim_end_matches('/')));
        let Some(url) = own("ENDPOINT").or(shared_url).filter(|_| !is_off) else { return Ok(()) };
        if option("PROTOCOL").as_deref() == Some("grpc") {
            return Err(Error::Grpc);
        }
        let trusted = match option("CERTIFICATE") {
            Some(path) => std::fs::read_to_string(&path).map_err(|error| Error::Certificate { path, error })?,
            None => String::new(),
        };
        let mut client = http::LastingClient::new(trusted)?;
        let headers = pairs(option("HEADERS"));
        let (sender, mut queue) = mpsc::channel(QUEUE);
        let _ = self.queue.set(sender);
        tokio::spawn(async move {
            let mut batch = Vec::new();
            let mut has_failed = false;
            while queue.recv_many(&mut batch, QUEUE).await > 0 {
                let scope = json!({ "scope": { "name": "skep" }, records: std::mem::take(&mut batch) });
                let body = json!({ resources: [{ "resource": resource, scopes: [scope] }] });
                let request = client.current().post(&url).json(&body);
                let request = headers.iter().fold(request, |request, (key, value)| request.header(key, value));
                let sent = http::send(request).await;
                // The warning is exported, too, so only the first of several failures in a row is logged.
                let is_repeated = std::mem::replace(&mut has_failed, sent.is_err());
                if !is_repeated && let Err(error) = sent {
                    tracing::warn!(
                        error = sentence(&error),
                        signal = name,
                        "cannot export to the OpenTelemetry collector"
                    );
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
        Ok(())
    }

    fn export(&self, record: impl FnOnce() -> Value) {
        if let Some(Ok(place)) = self.queue.get().map(mpsc::Sender::try_reserve) {
            place.send(record());
        }
    }
}

/// Exports a line of the daemon's log. The field `msg` is its text.
pub fn log(level: Level, fields: impl FnOnce() -> Map<String, Value>) {
    LOGS.export(|| {
        let mut fields = fields();
        let severity = match level {
            Level::TRACE => 1,
            Level::DEBUG => 5,
            Level::INFO => 9,
            Level::WARN => 13,
            Level::ERROR => 17,
        };
        json!({
            "timeUnixNano": now().0.to_string(),
            "severityNumber": severity,
            "severityText": level.as_str(),
            "body": { "stringValue": fields.remove("msg") },
            "attributes": attributes(&fields.into()),
        })
    });
}

/// The trace span of one API request that this daemon serves.
pub struct Span {
    trace: u128,
    parent: Option<u64>,
    id: u64,
    start: Timestamp,
    method: String,
    path: String,
}

impl Span {
    /// Returns `None` if traces are off, or the client's trace is not sampled.
    pub fn start(method: &str, path: &str, traceparent: &str) -> Option<Self> {
        TRACES.queue.get()?;
        let numbers: Vec<u128> = traceparent.split('-').map_while(|part| u128::from_str_radix(part, 16).ok()).collect();
        let (trace, parent) = match numbers[..] {
            [0, _, _, flags] if flags & 1 == 0 => return None,
            [0, trace @ (1..), parent, _] => (trace, parent.try_into().ok()),
            _ => (rand::random(), None),
        };
        Some(Self {
            trace,
            parent,
            id: rand::random(),
            start: now(),
            method: method.to_owned(),
            path: format!("{path:.500}"),
        })
    }

    /// Returns the `traceparent` header with which a forwarded request becomes a child of this span.
    pub fn traceparent(&self) -> String {
        format!("00-{:032x}-{:016x}-01", self.trace, self.id)
    }

    pub fn end(self, status: u16) {
        const SERVER: u8 = 2;
        const ERROR: u8 = 2;
        let facts =
            json!({ "http.request.method": self.method, "url.path": self.path, "http.response.status_code": status });
        TRACES.export(|| {
            json!({
                "traceId": format!("{:032x}", self.trace),
                "spanId": format!("{:016x}", self.id),
                "parentSpanId": self.parent.map(|id| format!("{id:016x}")).unwrap_or_default(),
                "name": format!("{} {}", self.method, self.path),
                "kind": SERVER,
                "startTimeUnixNano": self.start.0.to_string(),
                "endTimeUnixNano": now().0.to_string(),
                "attributes": attributes(&facts),
                "status": { "code": if status >= 500 { ERROR } else { 0 } },
            })
        });
    }
}
