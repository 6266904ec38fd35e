//! The HTTP client for backups to S3. It is the daemon's usual client, except that it follows no redirects and adds a
//! checksum to each upload.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use http_body_util::BodyExt;
use md5::{Digest as _, Md5};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use skep_model::data::backup::S3Target;

use crate::error::{Error, Result};

/// Time for a whole request. A pack of 16 MiB passes in it at 35 KiB/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(470);
/// Time after which a read without an answer is sent again. The first one goes on, since the server may only be slow.
const SECOND_READ_AFTER: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub(super) struct Client {
    inner: reqwest::Client,
    target: S3Target,
    /// The bucket's region, if an answer has named it in a header. object_store's errors have no headers.
    pub(super) named_region: Arc<OnceLock<String>>,
}

impl Client {
    pub(super) fn new(target: &S3Target) -> Result<Self> {
        let tls = skep_outbound::tls::Roots::usual().client_config(None).map_err(Error::internal)?;
        let builder = skep_outbound::client_builder(tls).redirect(reqwest::redirect::Policy::none());
        let inner = builder.timeout(REQUEST_TIMEOUT).build().map_err(Error::internal)?;
        Ok(Self { inner, target: target.clone(), named_region: Arc::default() })
    }

    /// Adds `Content-MD5`, which a bucket with Object Lock needs, and signs the request again. object_store has only
    /// the newer checksums, which some providers refuse.
    async fn add_checksum(&self, request: &mut HttpRequest) -> Result<()> {
        let (mut body, mut md5) = (request.body().clone(), Md5::new());
        while let Some(frame) = body.frame().await {
            md5.update(frame.map_err(Error::internal)?.into_data().unwrap_or_default());
        }
        let checksum = base64::prelude::BASE64_STANDARD.encode(md5.finalize());
        request.headers_mut().insert("content-md5", checksum.parse().map_err(Error::internal)?);

        let sha256 = request.headers().get("x-amz-content-sha256").and_then(|value| hex::decode(value).ok());
        let S3Target { access_key, secret_key, region, .. } = &self.target;
        let keys =
            AwsCredential { key_id: access_key.expose().into(), secret_key: secret_key.expose().into(), token: None };
        AwsAuthorizer::new(&keys, "s3", region).try_authorize(request, sha256.as_deref()).map_err(Error::internal)
    }
}

impl HttpConnector for Client {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, mut request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        if request.method() == http::Method::PUT {
            self.add_checksum(&mut request).await.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        }
        let send = || async {
            self.inner.execute(reqwest::Request::try_from(request.clone().map(reqwest::Body::wrap))?).await
        };
        let second = async {
            tokio::time::sleep(SECOND_READ_AFTER).await;
            send().await
        };
        let answer = tokio::select! {
            answer = send() => answer,
            Ok(response) = second, if request.method().is_safe() => Ok(response),
        };
        let response: http::Response<reqwest::Body> = answer.map_err(classify)?.into();
        if let Some(region) = response.headers().get("x-amz-bucket-region").and_then(|value| value.to_str().ok()) {
            self.named_region.get_or_init(|| region.to_owned());
        }
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(classify))))
    }
}

fn classify(error: reqwest::Error) -> HttpError {
    let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
    HttpError::new(kind, error.without_url())
}
