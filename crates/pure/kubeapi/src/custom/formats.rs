//! Checks strings against the keywords `format` and `pattern` in a custom resource's schema.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regex::{Regex, RegexBuilder};

/// Kubernetes checks these formats and skep does not. Both ignore a format that they do not know.
pub(super) const UNCHECKED: &str = "bsonobjectid creditcard duration email hexcolor hostname isbn isbn10 isbn13 \
    k8s-long-name k8s-short-name mac rgbcolor ssn uri uuid3 uuid4 uuid5";
const MAX_COMPILED_BYTES: usize = 2 << 20;
const UUID_DIGITS: usize = 32;

pub(super) fn has_format(text: &str, format: &str) -> bool {
    match format {
        "byte" => STANDARD.decode(text).is_ok(),
        "cidr" => text.split_once('/').is_some_and(|(address, bits)| match (address.parse(), bits.parse()) {
            (Ok(IpAddr::V4(_)), Ok(bits)) => Ipv4Addr::BITS >= bits,
            (Ok(IpAddr::V6(_)), Ok(bits)) => Ipv6Addr::BITS >= bits,
            _ => false,
        }),
        "date" => text.parse::<jiff::civil::Date>().is_ok(),
        "date-time" | "datetime" => text.parse::<jiff::Timestamp>().is_ok(),
        "ipv4" => text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "uuid" => {
            let digits = text.replace('-', "");
            digits.len() == UUID_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
        }
        _ => true,
    }
}

/// Compiles one of Go's regular expressions, in which `\d` and `\w` mean ASCII only.
pub(super) fn pattern(text: &str) -> Option<Regex> {
    let pieces = text.split(r"\\").map(|piece| piece.replace(r"\d", "[0-9]").replace(r"\w", "[0-9A-Za-z_]"));
    RegexBuilder::new(&Vec::from_iter(pieces).join(r"\\")).size_limit(MAX_COMPILED_BYTES).build().ok()
}
