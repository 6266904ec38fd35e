//! The daemon's own log on standard error: its format, and its level, which a reload can change.

use std::fmt;
use std::os::fd::AsFd;

use serde_json::{Map, Value, json};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use crate::options::DaemonConfig;

/// Filter for other crates' messages that do not help an operator.
const QUIET: &str =
    "openraft=error,h2=warn,hyper=warn,tonic=warn,libcontainer=warn,netlink_packet_route=error,netlink_proto=error";

/// Changes the level of the running log.
pub(super) type SetLogLevel = Box<dyn Fn(&DaemonConfig) + Send + Sync>;

pub(super) fn start(config: &DaemonConfig) -> SetLogLevel {
    let log = tracing_subscriber::fmt().with_env_filter(filter(config)).with_writer(std::io::stderr);
    if config.log_format == "json" {
        let log = log.event_format(Json).with_filter_reloading();
        let handle = log.reload_handle();
        log.finish().with(Otlp).init();
        return Box::new(move |config| check(handle.reload(filter(config))));
    }
    let colour = !config.raw_logs && nix::unistd::isatty(std::io::stderr().as_fd()).unwrap_or(false);
    let log = log.with_ansi(colour).with_target(false).with_filter_reloading();
    let handle = log.reload_handle();
    log.finish().with(Otlp).init();
    Box::new(move |config| check(handle.reload(filter(config))))
}

/// Starts the log of a companion process, on the standard error of the daemon that started it.
pub(super) fn start_for_companion(level: &str, format: &str) {
    let filter = EnvFilter::try_from_env("SKEP_LOG").unwrap_or_else(|_| EnvFilter::new(format!("{level},{QUIET}")));
    // The log's reader may have gone with that daemon, and reporting this would panic.
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).log_internal_errors(false);
    if format == "json" {
        log.event_format(Json).init();
    } else {
        log.with_ansi(false).with_target(false).init();
    }
}

fn check(changed: Result<(), tracing_subscriber::reload::Error>) {
    if let Err(error) = changed {
        tracing::warn!(%error, "cannot change the log level");
    }
}

/// `SKEP_LOG`, in tracing's filter language, overrides all other settings.
fn filter(config: &DaemonConfig) -> EnvFilter {
    EnvFilter::try_from_env("SKEP_LOG").unwrap_or_else(|_| EnvFilter::new(format!("{},{QUIET}", level(config))))
}

pub(super) fn level(config: &DaemonConfig) -> &'static str {
    match config.log_level.to_ascii_lowercase().as_str() {
        "trace" => "trace",
        _ if config.debug => "debug",
        "debug" => "debug",
        "warn" | "warning" => "warn",
        "error" | "fatal" | "panic" => "error",
        _ => "info",
    }
}

/// Format with one JSON object per line, with dockerd's field names.
struct Json;

impl<S, N> FormatEvent<S, N> for Json
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time))?;
        let mut fields = Fields::default();
        event.record(&mut fields);
        let level = match *event.metadata().level() {
            Level::ERROR => "error",
            Level::WARN => "warning",
            Level::INFO => "info",
            Level::DEBUG => "debug",
            Level::TRACE => "trace",
        };
        fields.0.extend([("time".to_owned(), json!(time)), ("level".to_owned(), json!(level))]);
        writeln!(writer, "{}", Value::Object(fields.0))
    }
}

/// Copies the log to an OpenTelemetry collector, if there is one.
struct Otlp;

impl<S: Subscriber> Layer<S> for Otlp {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        // The exporter's own HTTP client would keep it busy with debug lines.
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        if level <= Level::INFO || target.starts_with("skep") {
            skep_telemetry::otlp::log(level, || {
                let mut fields = Fields::default();
                event.record(&mut fields);
                fields.0
            });
        }
    }
}

#[derive(Default)]
struct Fields(Map<String, Value>);

impl Fields {
    fn put(&mut self, field: &Field, value: Value) {
        let name = if field.name() == "message" { "msg" } else { field.name() };
        self.0.insert(name.to_owned(), value);
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put(field, json!(format!("{value:?}")));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, json!(value));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, json!(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, json!(value));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, json!(value));
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct Buffer(Arc<Mutex<Vec<u8>>>);

    impl Write for Buffer {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_line_of_json_has_dockerds_names() {
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let log = tracing_subscriber::fmt().event_format(Json).with_writer(move || writer.clone()).finish();
        tracing::subscriber::with_default(log, || tracing::warn!(id = 7, name = %"web", "no such \"thing\""));
        let mut line: Value = serde_json::from_slice(&buffer.0.lock().unwrap()).unwrap();
        assert!(line["time"].take().as_str().unwrap().ends_with('Z'));
        assert_eq!(
            line,
            json!({ "time": null, "level": "warning", "msg": "no such \"thing\"", "id": 7, "name": "web" })
        );
    }
}
