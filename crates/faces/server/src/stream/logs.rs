//! Formats the lines of `docker logs`. A line may get a timestamp and attributes in front. Unless the container has a
//! terminal, each line also gets a header that says whether it is stdout or stderr.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use skep_engine::container::StdStream;
use skep_model::Timestamp;

use super::stdcopy::Framing;

#[derive(Clone, Copy, Debug)]
pub(crate) struct LogStyle {
    pub(crate) framing: Framing,
    pub(crate) timestamps: bool,
    pub(crate) details: bool,
}

impl LogStyle {
    /// Formats one record. `attributes` appear only with details.
    pub(crate) fn render(
        self,
        stream: StdStream,
        time: Timestamp,
        attributes: &BTreeMap<String, String>,
        data: &Bytes,
    ) -> Bytes {
        if !self.timestamps && !self.details {
            return self.framing.wrap(stream, data.clone());
        }
        let mut line = BytesMut::with_capacity(data.len() + 64);
        if self.timestamps {
            line.put_slice(time.sortable().as_bytes());
            line.put_u8(b' ');
        }
        if self.details {
            line.put_slice(details(attributes).as_bytes());
            line.put_u8(b' ');
        }
        line.put_slice(data);
        self.framing.wrap(stream, line.freeze())
    }
}

/// `k=v,k=v`, query-escaped. `docker service logs` reads the task and node from it.
fn details(attributes: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> = attributes.iter().map(|(k, v)| format!("{}={}", escape(k), escape(v))).collect();
    pairs.join(",")
}

/// Go's `url.QueryEscape`.
fn escape(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');
    utf8_percent_encode(text, ESCAPED).to_string().replace(' ', "+")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_and_times() {
        let style = LogStyle { framing: Framing::Raw, timestamps: true, details: true };
        let attributes = [("com.docker.swarm.task.id".to_owned(), "t 1".to_owned()), ("a/b".into(), "c".into())].into();
        let line = style.render(
            StdStream::Stdout,
            Timestamp(1_500_000_000_000_000_005),
            &attributes,
            &Bytes::from_static(b"hi\n"),
        );
        assert_eq!(&line[..], b"2017-07-14T02:40:00.000000005Z a%2Fb=c,com.docker.swarm.task.id=t+1 hi\n");
        let plain = LogStyle { framing: Framing::Multiplexed, timestamps: false, details: false };
        assert_eq!(
            &plain.render(StdStream::Stdout, Timestamp::ZERO, &attributes, &Bytes::from_static(b"x"))[8..],
            b"x"
        );
    }
}
