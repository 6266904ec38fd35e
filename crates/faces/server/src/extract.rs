//! Extractors for query parameters and bodies, with moby's rules.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use skep_api::Filters;
use skep_api::body::Body as JsonBody;
use skep_image::RegistryAuth;

use crate::error::{ApiError, Result};

/// Size limit of a JSON body. A config has at most 1000 KiB before base64.
const MAX_JSON_BYTES: usize = 16 * 1024 * 1024;

/// The query string. Malformed pairs are skipped, as in Go.
#[derive(Debug, Default)]
pub(crate) struct Params(pub(crate) BTreeMap<String, Vec<String>>);

impl<S: Send + Sync> FromRequestParts<S> for Params {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of(&parts.uri))
    }
}

impl Params {
    pub(crate) fn of(uri: &http::Uri) -> Self {
        let mut params = Self::default();
        for (key, value) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned() {
            params.0.entry(key).or_default().push(value);
        }
        params
    }

    /// Returns the first value; empty if the key is absent.
    pub(crate) fn text(&self, key: &str) -> &str {
        self.0.get(key).and_then(|v| v.first()).map_or("", String::as_str)
    }

    pub(crate) fn all(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// moby `httputils.BoolValue`: true for every value except these.
    pub(crate) fn flag(&self, key: &str) -> bool {
        !matches!(self.text(key).trim().to_ascii_lowercase().as_str(), "" | "0" | "no" | "false" | "none")
    }

    pub(crate) fn flag_or(&self, key: &str, default: bool) -> bool {
        if self.0.contains_key(key) { self.flag(key) } else { default }
    }

    pub(crate) fn number<T: std::str::FromStr>(&self, key: &str) -> Result<Option<T>> {
        match self.text(key) {
            "" => Ok(None),
            text => text.parse().map(Some).map_err(|_| ApiError::invalid(format!("invalid value {text:?} for {key}"))),
        }
    }

    pub(crate) fn filters(&self) -> Result<Filters> {
        Ok(Filters::parse(self.text("filters"))?)
    }

    /// Height and width of a resize, `h` and `w`.
    pub(crate) fn size(&self) -> Result<(u16, u16)> {
        Ok((self.number("h")?.unwrap_or(0), self.number("w")?.unwrap_or(0)))
    }
}

/// A JSON body, decoded by Go's rules.
pub(crate) struct GoJson<T>(pub(crate) T);

impl<S: Send + Sync, T: JsonBody> FromRequest<S> for GoJson<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        Ok(Self(T::decode(&read_body(request.into_body()).await?)?))
    }
}

/// A JSON body, not decoded.
pub(crate) struct RawJson(pub(crate) bytes::Bytes);

impl<S: Send + Sync> FromRequest<S> for RawJson {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        Ok(Self(read_body(request.into_body()).await?))
    }
}

pub(crate) async fn read_body(body: Body) -> Result<bytes::Bytes> {
    let limited = http_body_util::Limited::new(body, MAX_JSON_BYTES);
    Ok(limited
        .collect()
        .await
        .map_err(|e| ApiError::invalid(format!("cannot read the request's body: {e}")))?
        .to_bytes())
}

/// Credentials from `X-Registry-Auth`, if there are any. As in moby, a header that cannot be read means none.
pub(crate) fn registry_auth(headers: &HeaderMap) -> Option<RegistryAuth> {
    let auth = registry_auth_text(headers).ok().and_then(|text| RegistryAuth::from_header(&text).ok()?);
    auth.filter(|auth| !auth.is_empty())
}

/// The header's unchanged text, to send to the nodes that pull.
pub(crate) fn registry_auth_text(headers: &HeaderMap) -> Result<String> {
    match headers.get("x-registry-auth") {
        None => Ok(String::new()),
        Some(value) => match value.to_str() {
            Ok(text) => Ok(text.to_owned()),
            Err(_) => Err(ApiError::invalid("invalid X-Registry-Auth header: not ASCII")),
        },
    }
}

/// The JSON body of one of skep's own routes.
pub(crate) struct OwnJson<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for OwnJson<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        let invalid = |error: &dyn std::fmt::Display| ApiError::invalid(format!("invalid request: {error}"));
        // The limits are tight because signing in needs no credential.
        const MAX_BYTES: usize = 20 << 10;
        const TIMEOUT: Duration = Duration::from_secs(5);
        let body = tokio::time::timeout(TIMEOUT, axum::body::to_bytes(request.into_body(), MAX_BYTES));
        let body = body.await.map_err(|late| invalid(&late))?.map_err(|error| invalid(&error))?;
        serde_json::from_slice(&body).map(Self).map_err(|error| invalid(&error))
    }
}

/// Empty if the header is absent or not ASCII.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Replaces the path, and keeps the query.
pub(crate) fn set_path(request: &mut Request, path: &str) -> Result<()> {
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    *request.uri_mut() = format!("{path}{query}").parse().map_err(|_| ApiError::invalid("malformed request path"))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_as_moby_reads_them() {
        let with = |v: &str| Params([("all".to_owned(), vec![v.to_owned()])].into());
        for yes in ["1", "true", "True", "yes", "x"] {
            assert!(with(yes).flag("all"), "{yes}");
        }
        for no in ["", "0", "false", "False", "no", "none"] {
            assert!(!with(no).flag("all"), "{no}");
        }
        assert!(!Params::default().flag("all") && Params::default().flag_or("all", true));
    }
}
