//! The dashboard's static files, embedded in the binary, and their content security policy.
//!
//! The web application's source is in `web/`, and uses only skep's public API. Read this crate's `README.md` first,
//! then `web/app.js`.

#![forbid(unsafe_code)]

use std::borrow::Cow;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

/// A debug build reads the files from the checkout at each request.
#[derive(rust_embed::Embed)]
#[folder = "web"]
struct Files;

pub struct Asset {
    pub content_type: &'static str,
    pub etag: String,
    pub bytes: Cow<'static, [u8]>,
}

/// Returns the file for the path of a URL.
pub fn asset(path: &str) -> Option<Asset> {
    let name = if path == "/" { "index.html" } else { path.strip_prefix("/assets/")? };
    let content_type = match name.rsplit('.').next()? {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let file = Files::get(name)?;
    Some(Asset {
        content_type,
        etag: format!("\"{}\"", STANDARD.encode(file.metadata.sha256_hash())),
        bytes: file.data,
    })
}

/// Allows no script but the files and the import map, and lets no script turn text into HTML. Inline styles are allowed
/// because the terminal generates its own.
pub static CONTENT_POLICY: LazyLock<String> = LazyLock::new(|| {
    let page = include_str!("../web/index.html");
    let map = page.split_once(r#"<script type="importmap">"#).and_then(|(_, rest)| rest.split("</script>").next());
    format!(
        "default-src 'none'; script-src 'self' 'sha256-{}'; style-src 'self' 'unsafe-inline'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'",
        STANDARD.encode(Sha256::digest(map.unwrap_or_default()))
    )
});
