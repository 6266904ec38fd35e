//! The log driver `gelf`, for Graylog and Logstash: one JSON object per line, over UDP or TCP.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use serde_json::{Value, json};
use skep_model::Timestamp;

use super::server::{Address, Delivery};
use super::tag;
use crate::container::{ContainerRecord, StdStream};

pub(super) const OPTIONS: [&str; 5] = [
    "gelf-address",
    "gelf-compression-type",
    "gelf-compression-level",
    "gelf-tcp-max-reconnect",
    "gelf-tcp-reconnect-delay",
];
/// Size of a datagram that passes most links without fragments.
const DATAGRAM: usize = 1420;
const CHUNK_MAGIC: [u8; 2] = [0x1e, 0x0f];
const CHUNK_HEADER: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    /// For TCP: a zero byte ends each message.
    Delimited,
    Plain,
    Gzip(Compression),
    Zlib(Compression),
}

pub(super) fn parse(options: &BTreeMap<String, String>) -> Result<(Address, Encoding, Delivery), String> {
    let address = options.get("gelf-address").ok_or("gelf-address is a required parameter")?;
    let Some((scheme @ ("tcp" | "udp"), host)) = address.split_once("://") else {
        return Err("gelf: endpoint needs to be TCP or UDP".to_owned());
    };
    let host = host.trim_end_matches('/').to_owned();
    if host.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
        return Err("gelf: please provide gelf-address as proto://host:port".to_owned());
    }
    let with_prefix = |prefix| options.keys().find(|key| key.starts_with(prefix));
    if scheme == "tcp" {
        if with_prefix("gelf-compression").is_some() {
            return Err("compression is only supported on UDP".to_owned());
        }
        let number = |key: &str, default: u32| {
            options
                .get(key)
                .map_or(Ok(default), |text| text.parse().map_err(|_| format!("{key:?} must be a positive integer")))
        };
        let pause = Duration::from_secs(number("gelf-tcp-reconnect-delay", 1)?.into());
        let delivery = Delivery { retries: number("gelf-tcp-max-reconnect", 3)?, pause, ..Delivery::default() };
        return Ok((Address::Tcp(host), Encoding::Delimited, delivery));
    }
    if let Some(key) = with_prefix("gelf-tcp") {
        return Err(format!("{key:?} is only valid for TCP"));
    }
    let unknown = |key: &str, value: &str| format!("unknown value {value:?} for log opt {key:?} for gelf log driver");
    let level = match options.get("gelf-compression-level").map_or("1", String::as_str) {
        "-1" => Compression::default(),
        text => Compression::new(
            text.parse().ok().filter(|level| *level <= 9).ok_or_else(|| unknown("gelf-compression-level", text))?,
        ),
    };
    let encoding = match options.get("gelf-compression-type").map_or("gzip", String::as_str) {
        "gzip" => Encoding::Gzip(level),
        "zlib" => Encoding::Zlib(level),
        "none" => Encoding::Plain,
        other => return Err(unknown("gelf-compression-type", other)),
    };
    Ok((Address::Udp(host), encoding, Delivery::default()))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Gelf {
    encoding: Encoding,
    /// Members that all messages of a container share.
    fields: Value,
}

impl Gelf {
    pub(super) fn new(
        encoding: Encoding,
        record: &ContainerRecord,
        tag: &str,
        attributes: &BTreeMap<String, String>,
    ) -> Self {
        let mut fields = json!({
            "version": "1.1",
            "host": tag::field("Hostname", record),
            "_container_id": record.id,
            "_container_name": record.name,
            "_image_id": record.image_id,
            "_image_name": record.config.image,
            "_command": tag::field("Command", record),
            "_tag": tag,
            "_created": record.created_at.to_string(),
        });
        for (name, value) in attributes {
            fields[format!("_{}", name.strip_prefix('_').unwrap_or(name))] = json!(value);
        }
        Self { encoding, fields }
    }

    /// Returns the packets of one line.
    pub(super) fn packets(&self, stream: StdStream, text: &[u8], now: Timestamp) -> Vec<Vec<u8>> {
        let mut message = self.fields.clone();
        message["short_message"] = json!(String::from_utf8_lossy(text));
        message["timestamp"] = json!((now.0 / 1_000_000) as f64 / 1000.0);
        // Syslog's severities `err` and `info`.
        message["level"] = json!(if stream == StdStream::Stderr { 3 } else { 6 });
        let plain = message.to_string().into_bytes();
        let mut body = Vec::new();
        // Writes to memory do not fail, and an encoder finishes when it is dropped.
        match self.encoding {
            Encoding::Delimited => return vec![[plain, vec![0]].concat()],
            Encoding::Plain => body = plain,
            Encoding::Gzip(level) => _ = GzEncoder::new(&mut body, level).write_all(&plain),
            Encoding::Zlib(level) => _ = ZlibEncoder::new(&mut body, level).write_all(&plain),
        }
        if body.len() <= DATAGRAM {
            return vec![body];
        }
        let (id, chunks) = (rand::random::<[u8; 8]>(), body.chunks(DATAGRAM - CHUNK_HEADER));
        let count = u8::try_from(chunks.len()).unwrap_or(u8::MAX);
        chunks.zip(0..count).map(|(chunk, index)| [&CHUNK_MAGIC[..], &id, &[index, count], chunk].concat()).collect()
    }
}
