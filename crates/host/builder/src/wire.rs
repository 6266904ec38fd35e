//! BuildKit's protobuf messages, and a gRPC codec that passes messages on as raw bytes. With this codec, the generic
//! code of the gRPC library tonic is compiled once instead of once for each method.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use skep_model::Timestamp;
use skep_model::text::parse_go_bool;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

#[allow(clippy::all, unreachable_pub)]
pub(crate) mod proto {
    tonic::include_proto!("buildkit");
}

pub(crate) fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

pub(crate) fn decode<T: Message + Default>(bytes: Bytes) -> Result<T, Status> {
    T::decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))
}

impl From<Timestamp> for proto::Time {
    fn from(time: Timestamp) -> Self {
        Self { seconds: time.0 / 1_000_000_000, nanos: (time.0 % 1_000_000_000) as i32 }
    }
}

impl proto::Location {
    pub(crate) fn with(kind: &str, attribute: &str, value: &str) -> Self {
        Self { kind: kind.to_owned(), attributes: [(attribute.to_owned(), value.to_owned())].into() }
    }

    pub(crate) fn get(&self, attribute: &str) -> &str {
        self.attributes.get(attribute).map_or("", String::as_str)
    }

    /// Reads a boolean attribute. Every value but a spelling of false, such as that of a bare `push`, means true.
    pub(crate) fn switch(&self, attribute: &str) -> Option<bool> {
        self.attributes.get(attribute).map(|value| parse_go_bool(&value.to_lowercase()) != Some(false))
    }
}

pub(crate) struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
