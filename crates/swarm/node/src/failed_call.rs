//! Describes a failed call to another node, for errors and logs.

use skep_model::error::sentence;
use tonic::Status;

/// Returns the cause of a failed call in words for a user. A status prints as a dump of Rust types, and its message
/// alone is often only "transport error".
pub(crate) fn cause(status: &Status) -> String {
    match std::error::Error::source(status) {
        Some(source) => sentence(source),
        None if status.message().is_empty() => status.code().description().to_owned(),
        None => status.message().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_call_is_described_in_plain_words() {
        let mut broken = Status::unavailable("transport error");
        broken.set_source(std::sync::Arc::new(std::io::Error::other("no route to host")));
        assert_eq!(cause(&broken), "no route to host");
        assert_eq!(cause(&Status::internal("the disk is full")), "the disk is full");
        // An older build answers like this to a call that it does not know.
        assert_eq!(cause(&Status::unimplemented("")), "Operation is not implemented or not supported");
    }
}
