//! The proxy's access log, in Traefik's formats. A separate thread writes the log. Lines are dropped if that thread
//! falls behind, because a slow disk must not stop requests.

use std::fs::File;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use http::header::{HOST, REFERER, USER_AGENT};
use http::request::Parts;
use skep_routes::access_log::Selection;
use skep_routes::settings::AccessLog;
use skep_routes::{header, path};

const QUEUE_LINES: usize = 4096;

/// The queue of the thread that writes the log.
pub(crate) type Log = SyncSender<Box<Line>>;

pub(crate) struct Line {
    pub(crate) request: Parts,
    pub(crate) client: SocketAddr,
    pub(crate) is_tls: bool,
    pub(crate) began_at: jiff::Timestamp,
    pub(crate) outcome: Outcome,
}

#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) entry_point: String,
    pub(crate) router: String,
    pub(crate) service: String,
    pub(crate) backend_url: String,
    pub(crate) user: String,
    pub(crate) retries: u32,
    pub(crate) status: u16,
    pub(crate) bytes: u64,
    pub(crate) duration: Duration,
}

pub(crate) fn start(settings: AccessLog) -> io::Result<Log> {
    let (log, lines) = sync_channel(QUEUE_LINES);
    std::thread::Builder::new().name("access-log".into()).spawn(move || write(&settings, &lines)).map(|_| log)
}

fn write(settings: &AccessLog, lines: &Receiver<Box<Line>>) {
    let format = if settings.is_json { Line::json } else { Line::common };
    let mut numbers = 1..;
    let mut has_failed = false;
    if let Some(folder) = settings.path.as_deref().and_then(|path| Path::new(path).parent()) {
        // If this fails, so does the first write, which is logged.
        let _ = std::fs::create_dir_all(folder);
    }
    while let Ok(first) = lines.recv() {
        let batch = std::iter::once(first).chain(lines.try_iter().take(QUEUE_LINES));
        let selection = &settings.selection;
        let kept = batch
            .zip(&mut numbers)
            .filter(|(line, _)| selection.keeps_line(line.outcome.status, line.outcome.retries, line.outcome.duration));
        let text: String = kept.map(|(line, number)| format(&line, number, selection) + "\n").collect();
        // The file is opened each time, so that logrotate needs no signal.
        let written = match &settings.path {
            Some(path) => File::options()
                .append(true)
                .create(true)
                .mode(0o640)
                .open(path)
                .and_then(|mut file| file.write_all(text.as_bytes())),
            None => io::stdout().write_all(text.as_bytes()),
        };
        let is_repeated = std::mem::replace(&mut has_failed, written.is_err());
        if !is_repeated && let Err(error) = written {
            tracing::warn!(path = settings.path, %error, "cannot write the access log");
        }
    }
}

fn or_dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}

impl Line {
    fn common(&self, number: u64, selection: &Selection) -> String {
        let Self { request, outcome, .. } = self;
        let field = |name: &str, value: &dyn std::fmt::Display| {
            if selection.keeps_field(name) { value.to_string() } else { "-".to_owned() }
        };
        let status = field("DownstreamStatus", &outcome.status);
        let bytes = field("DownstreamContentSize", &outcome.bytes);
        let client = field("ClientHost", &self.client.ip());
        let user = field("ClientUsername", &or_dash(&outcome.user).escape_debug());
        let time = self.began_at.strftime("%d/%b/%Y:%H:%M:%S +0000");
        let first = format!(
            "{} {} {:?}",
            field("RequestMethod", &request.method),
            field("RequestPath", &request.uri),
            request.version
        );
        let [referer, agent] = [REFERER, USER_AGENT].map(|name| {
            or_dash(
                selection
                    .header(name.as_str(), header::text(&request.headers, name.as_str()), true)
                    .unwrap_or_default(),
            )
        });
        let router = field("RouterName", &or_dash(&outcome.router));
        let backend = field("ServiceURL", &or_dash(&outcome.backend_url));
        let millis = outcome.duration.as_millis();
        format!(
            "{client} - {user} [{time}] {first:?} {status} {bytes} {referer:?} {agent:?} {number} {router:?} {backend:?} {millis}ms"
        )
    }

    fn json(&self, number: u64, selection: &Selection) -> String {
        let Self { request, client, outcome, .. } = self;
        let address = header::text(&request.headers, HOST);
        let (host, port) = path::split_host(address);
        let first_forwarded = header::items(&request.headers, header::FORWARDED_FOR).next();
        let trace_id = header::text(&request.headers, "traceparent").split('-').nth(1).unwrap_or_default();
        let mut line = serde_json::json!({
            "ClientAddr": client.to_string(),
            "ClientHost": first_forwarded.map_or_else(|| client.ip().to_string(), str::to_owned),
            "ClientPort": client.port().to_string(),
            "ClientUsername": or_dash(&outcome.user),
            "DownstreamContentSize": outcome.bytes,
            "DownstreamStatus": outcome.status,
            "Duration": outcome.duration.as_nanos() as u64,
            "RequestAddr": address,
            "RequestCount": number,
            "RequestHost": host,
            "RequestId": header::text(&request.headers, header::REQUEST_ID),
            "RequestMethod": request.method.as_str(),
            "RequestPath": request.uri.to_string(),
            "RequestPort": port.unwrap_or("-"),
            "RequestProtocol": format!("{:?}", request.version),
            "RequestScheme": if self.is_tls { "https" } else { "http" },
            "RetryAttempts": outcome.retries,
            "RouterName": outcome.router,
            "ServiceAddr": outcome.backend_url.rsplit('/').next(),
            "ServiceName": outcome.service,
            "ServiceURL": outcome.backend_url,
            "StartUTC": self.began_at.to_string(),
            "TraceId": trace_id,
            "entryPointName": outcome.entry_point,
            "level": "info",
            "msg": "",
            "time": format!("{:.0}", self.began_at),
        });
        if let Some(fields) = line.as_object_mut() {
            fields.retain(|name, _| ["level", "msg", "time"].contains(&name.as_str()) || selection.keeps_field(name));
            for name in request.headers.keys().map(http::HeaderName::as_str) {
                if let Some(value) = selection.header(name, header::text(&request.headers, name), false) {
                    fields.insert(format!("request_{}", capitalized(name)), value.into());
                }
            }
        }
        line.to_string()
    }
}

/// Spells a header's name as Go does: `User-Agent`.
fn capitalized(name: &str) -> String {
    let words = name.split_inclusive('-').map(|word| word[..1].to_ascii_uppercase() + &word[1..]);
    words.collect()
}
