//! Kubernetes' channel protocols, which carry several streams, such as stdin and stdout, on one connection. The first
//! byte of each message names its channel.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use skep_kubeapi::Status;

use super::containers::Streams;

pub const STDIN: u8 = 0;
pub const STDOUT: u8 = 1;
pub const STDERR: u8 = 2;
pub const STATUS: u8 = 3;
pub const RESIZE: u8 = 4;
/// The second byte of such a message names a channel that has ended.
pub const CLOSE: u8 = 255;
/// The names of the channels in SPDY, where each is a stream.
pub const STREAM_TYPES: [(&str, u8); 5] =
    [("stdin", STDIN), ("stdout", STDOUT), ("stderr", STDERR), ("error", STATUS), ("resize", RESIZE)];

const FIRST_WITH_RESIZE: u8 = 3;
const FIRST_WITH_JSON_STATUS: u8 = 4;

pub const OF_PROCESSES: &[Protocol] = &[
    Protocol::new("channel.k8s.io", 1, Encoding::Binary),
    Protocol::new("base64.channel.k8s.io", 1, Encoding::Base64AfterChannel),
    Protocol::new("v2.channel.k8s.io", 2, Encoding::Binary),
    Protocol::new("v3.channel.k8s.io", 3, Encoding::Binary),
    Protocol::new("v4.channel.k8s.io", 4, Encoding::Binary),
    Protocol::new("v4.base64.channel.k8s.io", 4, Encoding::Base64AfterChannel),
    Protocol::new("v5.channel.k8s.io", 5, Encoding::Binary),
];
pub const OF_PORTS: &[Protocol] = &[
    Protocol::new("v4.channel.k8s.io", 4, Encoding::Binary),
    Protocol::new("v4.base64.channel.k8s.io", 4, Encoding::Base64AfterChannel),
];
/// The messages of logs and watches have no channel.
pub const OF_LOGS: &[Protocol] =
    &[Protocol::new("binary.k8s.io", 1, Encoding::Binary), Protocol::new("base64.binary.k8s.io", 1, Encoding::Base64)];
/// A watch sends plain JSON, whatever the protocol is called.
pub const OF_WATCHES: &[Protocol] =
    &[Protocol::new("binary.k8s.io", 1, Encoding::Text), Protocol::new("base64.binary.k8s.io", 1, Encoding::Text)];

#[derive(Clone, Copy, Debug)]
pub struct Protocol {
    pub name: &'static str,
    version: u8,
    pub encoding: Encoding,
}

/// The form of a message in a WebSocket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Binary,
    Text,
    Base64,
    /// The channel is a digit.
    Base64AfterChannel,
}

impl Protocol {
    const fn new(name: &'static str, version: u8, encoding: Encoding) -> Self {
        Self { name, version, encoding }
    }

    /// Takes the client's first offer that is served. A client that offers nothing speaks the first of `served`.
    pub fn choose(served: &[Self], offered: &[&str]) -> Result<Self, String> {
        let chosen = match offered {
            [] => served.first(),
            _ => offered.iter().find_map(|name| served.iter().find(|protocol| protocol.name == *name)),
        };
        chosen.copied().ok_or_else(|| {
            let names = Vec::from_iter(served.iter().map(|protocol| protocol.name));
            format!("the client offers no known protocol: use {}", names.join(" or "))
        })
    }

    /// The channels that a client of SPDY opens before its process starts.
    pub fn channels(self, streams: Streams) -> Vec<u8> {
        let all = [
            (STDIN, streams.stdin),
            (STDOUT, streams.stdout),
            (STDERR, streams.stderr && !streams.tty),
            (STATUS, true),
            (RESIZE, streams.tty && self.version >= FIRST_WITH_RESIZE),
        ];
        all.into_iter().filter_map(|(channel, is_open)| is_open.then_some(channel)).collect()
    }

    /// The text on [`STATUS`] at the end of a process. The first versions say nothing about a success.
    pub fn last_status(self, exit_code: Result<i64, String>) -> Option<String> {
        let status = match exit_code {
            Ok(0) => json!({"metadata": {}, "status": "Success"}),
            Ok(code) => json!({
                "metadata": {},
                "status": "Failure",
                "message": format!("command terminated with non-zero exit code: {code}"),
                "reason": "NonZeroExitCode",
                "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
            }),
            Err(error) => Status::internal(error).to_json(),
        };
        if self.version >= FIRST_WITH_JSON_STATUS {
            return Some(status.to_string());
        }
        status["message"].as_str().map(str::to_owned)
    }
}

impl Encoding {
    /// Returns `None` if the message is sent as it is.
    pub fn to_text(self, message: &[u8]) -> Option<String> {
        match self {
            Self::Binary => None,
            Self::Text => Some(String::from_utf8_lossy(message).into_owned()),
            Self::Base64 => Some(STANDARD.encode(message)),
            Self::Base64AfterChannel => {
                let (channel, bytes) = message.split_first()?;
                Some(format!("{}{}", char::from(channel.wrapping_add(b'0')), STANDARD.encode(bytes)))
            }
        }
    }

    /// Returns `None` if the client's message is malformed.
    pub fn decode(self, received: Vec<u8>) -> Option<Vec<u8>> {
        match (self, &received[..]) {
            (Self::Base64AfterChannel, [digit, text @ ..]) => {
                Some(message(digit.checked_sub(b'0')?, &STANDARD.decode(text).ok()?))
            }
            _ => Some(received),
        }
    }
}

pub fn message(channel: u8, bytes: &[u8]) -> Vec<u8> {
    [&[channel], bytes].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_has_its_own_streams_and_status() {
        let terminal = Streams { stdin: true, stdout: true, stderr: true, tty: true };
        let first = Protocol::choose(OF_PROCESSES, &[]).unwrap();
        assert_eq!(first.channels(terminal), [STDIN, STDOUT, STATUS]);
        assert_eq!(first.last_status(Ok(0)), None);
        assert!(first.last_status(Ok(7)).unwrap().ends_with("exit code: 7"));

        let fourth =
            Protocol::choose(OF_PROCESSES, &["v9.channel.k8s.io", "v4.channel.k8s.io", "channel.k8s.io"]).unwrap();
        assert_eq!(fourth.channels(terminal), [STDIN, STDOUT, STATUS, RESIZE]);
        assert!(fourth.last_status(Ok(0)).unwrap().contains("Success"));
        Protocol::choose(OF_PROCESSES, &["chat"]).unwrap_err();
    }

    #[test]
    fn base64_keeps_the_channel_as_a_digit() {
        let encoding = Encoding::Base64AfterChannel;
        assert_eq!(encoding.to_text(b"\x01hi").unwrap(), "1aGk=");
        assert_eq!(encoding.decode(b"0aGk=".to_vec()).unwrap(), b"\x00hi");
        assert_eq!([b"\x00aGk=", b"0????"].map(|bad| encoding.decode(bad.to_vec())), [None, None]);
    }
}
