//! A target in an S3 bucket.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{BackoffConfig, GetOptions, ObjectStore, ObjectStoreExt, RetryConfig};
use skep_model::backup::S3Target;
use tokio::runtime::Runtime;

use super::{Entry, Store};
use crate::error::{Error, ErrorKind, Result};

/// Retries bridge a failure of a few seconds. After a longer one the daemon repeats the job.
const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig { init_backoff: Duration::from_millis(250), max_backoff: Duration::from_secs(4), base: 3.0 },
    max_retries: 5,
    retry_timeout: Duration::from_secs(600),
};
const MAX_CAUSE_CHARACTERS: usize = 300;

pub(super) struct Bucket {
    client: AmazonS3,
    prefix: String,
    runtime: Runtime,
}

impl Bucket {
    pub(super) fn connect(target: &S3Target) -> Result<Self> {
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
            .with_retry(RETRY)
            .with_http_connector(super::http::Client::new()?)
            .build()
            .map_err(Error::internal)?;
        let bucket = Self { client, prefix: target.prefix.clone(), runtime: super::runtime()? };
        let prefix = format!("{}/", bucket.key(""));
        let one = PaginatedListOptions { max_keys: Some(1), ..Default::default() };
        let probe = bucket.client.list_paginated(Some(prefix.trim_start_matches('/')), one);
        bucket.runtime.block_on(probe).map_err(|error| explain("opening the bucket", &error))?;
        Ok(bucket)
    }

    fn key(&self, path: &str) -> Path {
        Path::from(format!("{}/{path}", self.prefix))
    }
}

impl Store for Bucket {
    fn folders(&self) -> Result<Vec<String>> {
        let listing = self.runtime.block_on(self.client.list_with_delimiter(Some(&self.key(""))));
        let listing = listing.map_err(|error| explain("listing the bucket", &error))?;
        Ok(listing.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    fn files(&self, folder: &str) -> Result<Vec<Entry>> {
        let entries = self.client.list(Some(&self.key(folder))).map_ok(|object| Entry {
            name: object.location.filename().unwrap_or_default().to_owned(),
            size: object.size,
        });
        self.runtime.block_on(entries.try_collect()).map_err(|error| explain(&format!("listing {folder}"), &error))
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let options = GetOptions::new().with_range(range);
        match self.runtime.block_on(async { self.client.get_opts(&self.key(path), options).await?.bytes().await }) {
            Ok(data) => Ok(Some(data)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(explain(&format!("reading {path}"), &error)),
        }
    }

    fn write(&self, path: &str, parts: &[Bytes]) -> Result<()> {
        let written = self.runtime.block_on(self.client.put(&self.key(path), parts.iter().cloned().collect()));
        written.map(drop).map_err(|error| explain(&format!("writing {path}"), &error))
    }

    fn remove(&self, path: &str) -> Result<()> {
        match self.runtime.block_on(self.client.delete(&self.key(path))) {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(explain(&format!("removing {path}"), &error)),
        }
    }
}

/// Describes an error by its innermost cause. object_store has the server's answer only as text.
fn explain(action: &str, error: &object_store::Error) -> Error {
    let mut cause: &dyn std::error::Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    let (kind, text) = classify(&cause.to_string());
    Error::new(kind, format!("{action}: {text}"))
}

/// Keeps the status and S3's error code, and drops the rest of the answer, which can quote the access key.
fn classify(cause: &str) -> (ErrorKind, String) {
    let code = cause.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>")).map_or("", |(code, _)| code);
    let status = cause.split('<').next().unwrap_or_default().trim_end();
    let kind = if code.contains("Quota") || code.contains("StorageFull") || status.contains("507 Insufficient") {
        ErrorKind::Full
    } else if status.contains("401 Unauthorized") || status.contains("403 Forbidden") {
        ErrorKind::Denied
    } else {
        ErrorKind::Unavailable
    };
    (kind, format!("{status} {code}").trim_end_matches([' ', ':']).chars().take(MAX_CAUSE_CHARACTERS).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_gives_its_code_and_not_the_access_key() {
        let refused =
            "403 Forbidden: <Error><Code>InvalidAccessKeyId</Code><AWSAccessKeyId>K1</AWSAccessKeyId></Error>";
        assert_eq!(classify(refused), (ErrorKind::Denied, "403 Forbidden: InvalidAccessKeyId".to_owned()));
        assert_eq!(classify("403 Forbidden: <Error><Code>QuotaExceeded</Code></Error>").0, ErrorKind::Full);
        assert_eq!(classify("507 Insufficient Storage: "), (ErrorKind::Full, "507 Insufficient Storage".to_owned()));
    }
}
