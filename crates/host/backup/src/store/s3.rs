//! Stores backups in an S3 bucket.

use std::ops::Range;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, RetryConfig};
use skep_model::data::backup::{Credential, S3Target, check_word};
use tokio::runtime::Runtime;

use super::http::Client;
use super::{Entry, Store};
use crate::error::{Error, ErrorKind, Result};

const MAX_CAUSE_CHARACTERS: usize = 300;
/// object_store's words for the status 301, with which a host says that it does not serve the bucket.
const REDIRECT: &str = "redirect without LOCATION";

pub(super) struct Bucket {
    client: AmazonS3,
    prefix: String,
    /// An answer may quote them.
    keys: [Credential; 2],
    runtime: Runtime,
}

impl Bucket {
    /// If the server refuses the target's region and names another, that one is used.
    pub(super) fn connect(target: &S3Target) -> Result<Self> {
        let http = Client::new(target)?;
        let bucket = Self::new(target, http.clone())?;
        let Err(refusal) = bucket.probe() else { return Ok(bucket) };
        let answer = refusal.to_string();
        let named = http.named_region.get().map(String::as_str).or_else(|| element(&answer, "Region"));
        if let Some(region) = named.filter(|region| answer.contains(REDIRECT) && *region == target.region) {
            return Err(elsewhere(region));
        }
        let is_other = |region: &&str| *region != target.region && check_word("region", region, "_-").is_ok();
        let Some(region) = named.filter(is_other) else { return Err(bucket.explain("opening the bucket", &refusal)) };

        let target = S3Target { region: region.to_owned(), ..target.clone() };
        let bucket = Self::new(&target, Client::new(&target)?)?;
        bucket.probe().map_err(|error| match error.to_string().contains(REDIRECT) {
            true => elsewhere(region),
            false => bucket.explain(&format!("opening the bucket, whose region is {region}"), &error),
        })?;
        Ok(bucket)
    }

    fn new(target: &S3Target, http: Client) -> Result<Self> {
        // With both keys set, object_store asks no metadata service for credentials.
        let client = AmazonS3Builder::new()
            .with_access_key_id(target.access_key.expose())
            .with_secret_access_key(target.secret_key.expose())
            .with_endpoint(target.request_endpoint()?)
            .with_virtual_hosted_style_request(!target.path_style)
            .with_region(&target.region)
            .with_bucket_name(&target.bucket)
            // Some providers lack the request that deletes several objects.
            .with_disable_bulk_delete(true)
            // `remote.rs` repeats requests, and stops when the job is cancelled.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(http)
            .build()
            .map_err(Error::internal)?;
        let keys = [target.access_key.clone(), target.secret_key.clone()];
        Ok(Self { client, prefix: target.prefix.clone(), keys, runtime: super::runtime()? })
    }

    fn probe(&self) -> object_store::Result<()> {
        let prefix = format!("{}/", self.key(""));
        let one = PaginatedListOptions { max_keys: Some(1), ..Default::default() };
        self.runtime.block_on(self.client.list_paginated(Some(prefix.trim_start_matches('/')), one)).map(drop)
    }

    /// Describes an error by its innermost cause. object_store has the server's answer only as text.
    fn explain(&self, action: &str, error: &object_store::Error) -> Error {
        let causes =
            || std::iter::successors(Some(error as &(dyn std::error::Error + 'static)), |cause| cause.source());
        let (by_status, text) = classify(&causes().last().map(ToString::to_string).unwrap_or_default(), &self.keys);
        let kind = match causes().find_map(|cause| cause.downcast_ref::<HttpError>()).map(HttpError::kind) {
            Some(HttpErrorKind::Connect) if text.contains("invalid peer certificate") => ErrorKind::Invalid,
            Some(HttpErrorKind::Connect) => ErrorKind::Unreachable,
            Some(HttpErrorKind::Request) => ErrorKind::Busy,
            Some(_) | None => by_status,
        };
        Error::new(kind, format!("{action}: {}", skep_outbound::tls::with_advice(text)))
    }

    fn key(&self, path: &str) -> Path {
        Path::from(format!("{}/{path}", self.prefix))
    }
}

impl Store for Bucket {
    fn folders(&self, parent: &str) -> Result<Vec<String>> {
        let listing = self.runtime.block_on(self.client.list_with_delimiter(Some(&self.key(parent))));
        let listing = listing.map_err(|error| self.explain("listing the bucket", &error))?;
        Ok(listing.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    fn files(&self, folder: &str) -> Result<Vec<Entry>> {
        let entries = self.client.list(Some(&self.key(folder))).map_ok(|object| Entry {
            name: object.location.filename().unwrap_or_default().to_owned(),
            size: object.size,
            written: Some(object.last_modified.timestamp()),
        });
        self.runtime.block_on(entries.try_collect()).map_err(|error| self.explain(&format!("listing {folder}"), &error))
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let options = GetOptions::new().with_range(range);
        match self.runtime.block_on(async { self.client.get_opts(&self.key(path), options).await?.bytes().await }) {
            Ok(data) => Ok(Some(data)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.explain(&format!("reading {path}"), &error)),
        }
    }

    fn write(&self, path: &str, parts: &[Bytes]) -> Result<()> {
        let written = self.runtime.block_on(self.client.put(&self.key(path), parts.iter().cloned().collect()));
        written.map(drop).map_err(|error| self.explain(&format!("writing {path}"), &error))
    }

    fn remove(&self, path: &str) -> Result<()> {
        match self.runtime.block_on(self.client.delete(&self.key(path))) {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            // A bucket's lock refuses with 403 or 409.
            Err(error) => match self.explain(&format!("removing {path}"), &error) {
                refusal if refusal.message.contains("409 Conflict") => {
                    Err(Error { kind: ErrorKind::Denied, ..refusal })
                }
                other => Err(other),
            },
        }
    }
}

fn elsewhere(region: &str) -> Error {
    Error::invalid(format!(
        "the bucket is in the region {region:.40}, which the host in its URL does not serve: use that region's own host, \
         at AWS s3.{region:.40}.amazonaws.com"
    ))
}

/// Returns the text of an XML element.
fn element<'a>(answer: &'a str, name: &str) -> Option<&'a str> {
    Some(answer.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

/// Keeps the status, S3's error code and the provider's message, without the keys.
fn classify(cause: &str, keys: &[Credential]) -> (ErrorKind, String) {
    let cause = cause.trim_start_matches("Server returned non-2xx status code: ");
    let number = cause.get(..3).and_then(|digits| digits.parse().ok());
    let code = element(cause, "Code").unwrap_or_default();
    let status = cause.split('<').next().unwrap_or_default().trim_end();
    let message = element(cause, "Message").unwrap_or_default().trim_end_matches('.');
    let message = keys.iter().fold(message.to_owned(), |message, key| message.replace(key.expose(), "***"));
    // Backblaze names its cap only in the message.
    let is_full = code.contains("Quota") || code.contains("StorageFull") || message.contains("cap exceeded");
    let kind = if is_full || status.contains("507 Insufficient") {
        ErrorKind::Full
    } else if code == "InvalidObjectState" {
        ErrorKind::Archived
    } else if status.contains("401 Unauthorized") || status.contains("403 Forbidden") {
        ErrorKind::Denied
    } else if number.is_some_and(skep_outbound::retry::is_temporary) || code == "RequestTimeout" {
        ErrorKind::Busy
    } else {
        ErrorKind::Unavailable
    };
    let mut text = format!("{status} {code}").trim_end_matches([' ', ':']).to_owned();
    text.extend((!message.is_empty()).then(|| format!(" ({})", skep_model::text::plain(&message))));
    (kind, text.chars().take(MAX_CAUSE_CHARACTERS).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(cause: &str) -> (ErrorKind, String) {
        super::classify(cause, &[Credential::new("K1")])
    }

    #[test]
    fn an_answer_gives_its_code_and_not_the_access_key() {
        let refused =
            "403 Forbidden: <Error><Code>InvalidAccessKeyId</Code><AWSAccessKeyId>K1</AWSAccessKeyId></Error>";
        assert_eq!(classify(refused), (ErrorKind::Denied, "403 Forbidden: InvalidAccessKeyId".to_owned()));
        assert_eq!(classify("403 Forbidden: <Error><Code>QuotaExceeded</Code></Error>").0, ErrorKind::Full);
        assert_eq!(classify("507 Insufficient Storage: "), (ErrorKind::Full, "507 Insufficient Storage".to_owned()));
    }

    #[test]
    fn a_refusal_has_the_providers_own_words() {
        let refusal = |code, message| {
            classify(&format!("403 Forbidden: <Error><Code>{code}</Code><Message>{message}</Message></Error>"))
        };
        let of_cap = "403 Forbidden: AccessDenied (storage cap exceeded for ***)".to_owned();
        assert_eq!(refusal("AccessDenied", "storage cap exceeded for K1."), (ErrorKind::Full, of_cap));
        assert_eq!(refusal("InvalidObjectState", "").0, ErrorKind::Archived);
    }
}
