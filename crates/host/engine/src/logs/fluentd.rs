//! The log driver `fluentd`, for Fluentd and Fluent Bit: the forward protocol, one MessagePack event per line.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::time::parse_go_duration;

use super::parse_bool;
use super::server::{ACK_BYTES, Address, Delivery};
use super::tls::Tls;
use crate::container::{ContainerRecord, StdStream};

pub(super) const OPTIONS: [&str; 11] = [
    "fluentd-address",
    "fluentd-async",
    "fluentd-async-connect",
    "fluentd-async-reconnect-interval",
    "fluentd-buffer-limit",
    "fluentd-max-retries",
    "fluentd-request-ack",
    "fluentd-retry-wait",
    "fluentd-sub-second-precision",
    "fluentd-write-timeout",
    "fluentd-read-timeout",
];
/// `fluentd-buffer-limit` counts events, and our buffer bytes. This is the assumed size of an event.
const EVENT_BYTES: u64 = 256;
/// Upper limit of the buffer for a server that is away.
const MAX_BUFFER_BYTES: u64 = 256 << 20;

pub(super) struct Options {
    pub(super) address: Address,
    pub(super) delivery: Delivery,
    pub(super) buffer_bytes: usize,
    sub_second: bool,
}

pub(super) fn parse(options: &BTreeMap<String, String>) -> Result<Options, String> {
    let option = |name: &str| options.get(&format!("fluentd-{name}")).filter(|text| !text.is_empty());
    let invalid = |name: &str, text: &str| format!("invalid value for fluentd-{name}: {text}");
    let flag = |name| option(name).map_or(Ok(false), |text| parse_bool(text));
    let duration = |name| match option(name) {
        None => Ok(None),
        Some(text) => match parse_go_duration(text).and_then(|nanos| u64::try_from(nanos).ok()) {
            Some(nanos) => Ok((nanos > 0).then(|| Duration::from_nanos(nanos))),
            None => Err(invalid(name, text)),
        },
    };
    let delivery = Delivery {
        lazy: flag("async")? || flag("async-connect")?,
        retries: option("max-retries")
            .map_or(Ok(u32::MAX), |text| text.parse().map_err(|_| invalid("max-retries", text)))?,
        pause: duration("retry-wait")?.unwrap_or(Duration::from_secs(1)),
        timeout: duration("write-timeout")?.max(duration("read-timeout")?),
        redial: duration("async-reconnect-interval")?,
        acknowledged: flag("request-ack")?,
    };
    let events = option("buffer-limit").map_or(Ok(64 << 10), |text| skep_model::size::parse_bytes(text))?;
    Ok(Options {
        address: address(option("address").map_or("", String::as_str))?,
        delivery,
        buffer_bytes: usize::try_from(events.saturating_mul(EVENT_BYTES).min(MAX_BUFFER_BYTES)).unwrap_or(usize::MAX),
        sub_second: flag("sub-second-precision")?,
    })
}

fn address(text: &str) -> Result<Address, String> {
    let invalid = |why: &str| Err(format!("invalid fluentd-address ({text}): {why}"));
    match text.split_once("://").unwrap_or(("tcp", text)) {
        ("unix", "" | "/") => invalid("path is empty"),
        ("unix", path) => Ok(Address::Unix(path.into())),
        (scheme @ ("tcp" | "tls"), rest) => {
            let (host, port) = rest.rsplit_once(':').filter(|_| !rest.ends_with(']')).unwrap_or((rest, "24224"));
            if port.parse::<u16>().is_err() {
                return invalid("invalid port");
            }
            let address = format!("{}:{port}", if host.is_empty() { "127.0.0.1" } else { host });
            Ok(if scheme == "tls" { Address::Tls(address, Tls::default()) } else { Address::Tcp(address) })
        }
        (scheme, _) => invalid(&format!("unsupported scheme: '{scheme}': use tcp, tls or unix")),
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fluentd {
    tag: String,
    /// Members that all events of a container share.
    fields: BTreeMap<String, String>,
    sub_second: bool,
    acknowledged: bool,
    /// Id and number of parts of the long line in progress, for standard output and error.
    partial: [Option<(String, u32)>; 2],
}

impl Fluentd {
    pub(super) fn new(
        options: &Options,
        record: &ContainerRecord,
        tag: &str,
        attributes: &BTreeMap<String, String>,
    ) -> Self {
        let mut fields = attributes.clone();
        fields.insert("container_id".to_owned(), record.id.to_string());
        fields.insert("container_name".to_owned(), format!("/{}", record.name));
        Self {
            tag: tag.to_owned(),
            fields,
            sub_second: options.sub_second,
            acknowledged: options.delivery.acknowledged,
            partial: [None, None],
        }
    }

    /// Encodes `[tag, time, record, options]`. `continues` is true for all parts of a long line but the last.
    pub(super) fn event(&mut self, stream: StdStream, text: &[u8], continues: bool, now: Timestamp) -> Vec<u8> {
        const ARRAY_OF_FOUR: u8 = 0x94;
        const UINT32: u8 = 0xce;
        const EVENT_TIME: [u8; 2] = [0xd7, 0];
        let is_error = stream == StdStream::Stderr;
        let mut record = self.fields.clone();
        let mut put = |name: &str, value: &dyn ToString| record.insert(name.to_owned(), value.to_string());
        put("source", if is_error { &"stderr" } else { &"stdout" });
        put("log", &String::from_utf8_lossy(text));
        let partial = &mut self.partial[usize::from(is_error)];
        if let Some((id, before)) = partial.take().or_else(|| continues.then(|| (random_id(), 0))) {
            put("partial_message", &true);
            put("partial_id", &id);
            put("partial_ordinal", &(before + 1));
            put("partial_last", &!continues);
            *partial = continues.then_some((id, before + 1));
        }
        let [seconds, nanos] =
            [now.0 / 1_000_000_000, now.0 % 1_000_000_000].map(|n| u32::try_from(n).unwrap_or(0).to_be_bytes());
        let time = if self.sub_second {
            [&EVENT_TIME[..], &seconds, &nanos].concat()
        } else {
            [&[UINT32][..], &seconds].concat()
        };
        let options: BTreeMap<_, _> =
            self.acknowledged.then(|| ("chunk".to_owned(), random_id())).into_iter().collect();
        [vec![ARRAY_OF_FOUR], pack(&self.tag), time, pack(&record), pack(&options)].concat()
    }
}

/// Text and maps of text can always be encoded.
fn pack(value: &impl serde::Serialize) -> Vec<u8> {
    rmp_serde::to_vec(value).unwrap_or_default()
}

fn random_id() -> String {
    hex::encode(rand::random::<[u8; ACK_BYTES / 2]>())
}
