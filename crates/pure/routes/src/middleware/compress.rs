//! The middleware `compress`: decides whether a response is compressed, and with which encoding.

use http::HeaderMap;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE};

use super::References;
use crate::options::Options;
use crate::{Result, header};

/// Beginnings of content types that are compressed already, or have a framing of their own.
const INCOMPRESSIBLE: [&str; 8] = [
    "application/grpc",
    "application/zip",
    "application/gzip",
    "video/",
    "audio/",
    "image/jpeg",
    "image/png",
    "image/webp",
];

pub struct Compress {
    /// `gzip` or `zstd`, the preferred one first.
    encodings: Vec<&'static str>,
    included: Vec<String>,
    excluded: Vec<String>,
    min_bytes: u64,
}

impl Compress {
    pub(super) fn read(options: &mut Options, references: &mut dyn References) -> Result<Self> {
        let wanted = options.text("encodings").unwrap_or_else(|| "gzip,zstd".to_owned());
        let supported = |name: &str| ["gzip", "zstd"].into_iter().find(|known| *known == name.trim());
        let encodings: Vec<_> = wanted.split(',').filter_map(supported).collect();
        if encodings.is_empty() {
            references.warn(options.invalid("encodings", "nothing is compressed; add gzip or zstd"));
        }
        Ok(Self {
            encodings,
            included: options.words("includedcontenttypes"),
            excluded: options.words("excludedcontenttypes"),
            min_bytes: options.get("minresponsebodybytes")?.unwrap_or(1024).max(1),
        })
    }

    /// Returns the enabled encoding to which the client's `Accept-Encoding` gives the highest quality.
    pub fn encoding(&self, request: &HeaderMap) -> Option<&'static str> {
        let quality = |wanted: &str| {
            let mut offers =
                header::items(request, ACCEPT_ENCODING).map(|item| item.split_once(';').unwrap_or((item, "q=1")));
            let (_, parameter) = offers.find(|(name, _)| name.trim() == wanted)?;
            parameter.trim().strip_prefix("q=")?.parse::<f32>().ok()
        };
        let accepted =
            self.encodings.iter().rev().filter_map(|name| Some((quality(name).or_else(|| quality("*"))?, *name)));
        accepted.filter(|(quality, _)| *quality > 0.0).max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, name)| name)
    }

    pub fn applies_to(&self, response: &HeaderMap, length: Option<u64>) -> bool {
        let is_type = |start: &str| header::text(response, CONTENT_TYPE).starts_with(start);
        length.is_none_or(|length| length >= self.min_bytes)
            && !response.contains_key(CONTENT_ENCODING)
            && !response.contains_key(CONTENT_RANGE)
            && !self.excluded.iter().map(String::as_str).chain(INCOMPRESSIBLE).any(is_type)
            && (self.included.is_empty() || self.included.iter().any(|start| is_type(start)))
    }
}
