//! The list of request body types that the server decodes, and the limit on the number of JSON values in a body.

use crate::ConvertError;
use crate::go_json::decode;

/// Most values in a body: a member or an item is one. The largest change that the swarm stores has fewer, even as
/// labels with names of three letters. Decoding takes some hundred bytes for each, however short its text is.
const MAX_VALUES: usize = 320_000;
/// Most objects among the values. An empty one takes more than a kilobyte to decode as a mount.
const MAX_OBJECTS: usize = 50_000;

/// Counts the values of a JSON text without decoding it. The decoder finds any error of syntax.
fn check_size(body: &[u8]) -> Result<(), ConvertError> {
    let mut values = 0;
    let mut objects = 0;
    let mut is_in_string = false;
    let mut bytes = body.iter();
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => _ = bytes.next(),
            (b',' | b'[', false) => values += 1,
            (b'{', false) => {
                values += 1;
                objects += 1;
            }
            _ => {}
        }
    }
    if values > MAX_VALUES || objects > MAX_OBJECTS {
        return ConvertError::invalid(format!(
            "the request is too large: its JSON has {values} values and {objects} objects, and the limits are \
             {MAX_VALUES} and {MAX_OBJECTS}"
        ));
    }
    Ok(())
}

/// A request body. Its decoder is compiled in this crate, because every crate that calls [`decode`] compiles the
/// decoder again.
pub trait Body: Sized {
    fn decode(body: &[u8]) -> Result<Self, ConvertError>;
}

macro_rules! bodies {
    ($($body:path),* $(,)?) => {$(
        impl Body for $body {
            fn decode(body: &[u8]) -> Result<Self, ConvertError> {
                check_size(body)?;
                decode(body)
            }
        }
    )*};
}

bodies! {
    crate::container::ExecCreate,
    crate::container::ExecStart,
    crate::join_token::CreateRequest,
    crate::network::ConnectRequest,
    crate::network::CreateRequest,
    crate::network::DisconnectRequest,
    crate::node::NodeSpec,
    crate::secret::BlobSpec,
    crate::service::ServiceSpec,
    crate::swarm::InitRequest,
    crate::swarm::JoinRequest,
    crate::swarm::SwarmSpec,
    crate::swarm::UnlockKey,
    crate::volume::CreateRequest,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::ServiceSpec;

    fn spec_with(member: &str, item: &str, count: usize) -> Result<(), String> {
        let items = vec![item; count].join(",");
        let body = format!(r#"{{"TaskTemplate":{{"ContainerSpec":{{"{member}":[{items}]}}}}}}"#);
        ServiceSpec::decode(body.as_bytes()).map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn a_body_with_more_values_than_can_be_stored_is_refused() {
        assert_eq!(spec_with("Args", r#""""#, skep_model::MAX_BATCH_BYTES / 5), Ok(()));
        assert!(spec_with("Args", r#""""#, MAX_VALUES).unwrap_err().contains("too large"));
        assert!(spec_with("Mounts", "{}", MAX_OBJECTS).unwrap_err().contains("too large"));
    }

    #[test]
    fn json_inside_a_string_does_not_count() {
        let text = format!(r#""\\\"{}\\""#, "{,[".repeat(MAX_VALUES));
        assert_eq!(spec_with("Args", &text, 2), Ok(()));
    }
}
