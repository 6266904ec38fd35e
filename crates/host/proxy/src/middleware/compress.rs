//! Compresses responses. Each chunk of a body is flushed at once, so that event streams are not held up.

use std::io::{self, Write};

use futures_util::stream::{self, StreamExt};
use http::HeaderValue;
use http::header::{ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, VARY};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame};
use skep_routes::middleware::compress::Compress;

use crate::body::{Body, Response};

enum Encoder {
    Gzip(flate2::write::GzEncoder<Vec<u8>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    fn new(encoding: &str) -> Option<Self> {
        match encoding {
            "zstd" => zstd::Encoder::new(Vec::new(), 1).ok().map(Self::Zstd),
            _ => Some(Self::Gzip(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(4)))),
        }
    }

    fn push(&mut self, data: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Self::Gzip(gzip) => gzip.write_all(data).and(gzip.flush()).map(|()| std::mem::take(gzip.get_mut())),
            Self::Zstd(zstd) => zstd.write_all(data).and(zstd.flush()).map(|()| std::mem::take(zstd.get_mut())),
        }
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Gzip(gzip) => gzip.finish(),
            Self::Zstd(zstd) => zstd.finish(),
        }
    }
}

pub(super) fn apply(options: &Compress, encoding: Option<&'static str>, response: &mut Response) {
    let Some(encoding) = encoding else { return };
    response.headers_mut().append(VARY, HeaderValue::from_static("Accept-Encoding"));
    if !options.applies_to(response.headers(), response.body().size_hint().exact()) {
        return;
    }
    let Some(encoder) = Encoder::new(encoding) else { return };
    let headers = response.headers_mut();
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static(encoding));
    let next = |state: Option<(Body, Encoder)>| async {
        let Some((mut body, mut encoder)) = state else { return Ok(None) };
        let frame = body.frame().await.transpose()?;
        Ok(Some(match frame.and_then(|frame| frame.into_data().ok()) {
            Some(data) => (Frame::data(encoder.push(&data)?.into()), Some((body, encoder))),
            None => (Frame::data(encoder.finish()?.into()), None),
        }))
    };
    let plain = std::mem::take(response.body_mut());
    *response.body_mut() = Body::Stream(stream::try_unfold(Some((plain, encoder)), next).boxed());
}
