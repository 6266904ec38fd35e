//! Reads the fields that Services, Endpoints and `NetworkPolicies` have in common, such as ports and protocols.

use serde_json::Value;
use skep_model::kubernetes::services::PortTarget;
use skep_model::services::service::Protocol;

use crate::json::Json;

/// The name of an object's compiled resource.
pub(super) fn key_of(object: &Value) -> String {
    format!("{}/{}", object.namespace(), object.name())
}

pub(crate) fn protocol(port: &Value) -> Protocol {
    match port["protocol"].text() {
        "UDP" => Protocol::Udp,
        "SCTP" => Protocol::Sctp,
        _ => Protocol::Tcp,
    }
}

pub(super) fn number(value: &Value) -> Option<u16> {
    u16::try_from(value.as_u64()?).ok().filter(|number| *number != 0)
}

pub(super) fn target(value: &Value) -> PortTarget {
    number(value).map_or_else(|| PortTarget::Name(value.text().to_owned()), PortTarget::Number)
}
