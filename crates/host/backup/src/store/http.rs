//! The HTTP client of S3 targets: the daemon's usual one, without redirects.

use std::time::Duration;

use async_trait::async_trait;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};

use crate::error::{Error, Result};

/// Time for a whole request. A pack of 8 MiB passes in it at 30 KiB/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Debug)]
pub(super) struct Client(reqwest::Client);

impl Client {
    pub(super) fn new() -> Result<Self> {
        let tls = skep_outbound::tls::Roots::usual().client_config(None).map_err(Error::internal)?;
        let builder = skep_outbound::client_builder(tls).redirect(reqwest::redirect::Policy::none());
        builder.timeout(REQUEST_TIMEOUT).build().map(Self).map_err(Error::internal)
    }
}

impl HttpConnector for Client {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        let request = reqwest::Request::try_from(request.map(reqwest::Body::wrap)).map_err(classify)?;
        let response: http::Response<reqwest::Body> = self.0.execute(request).await.map_err(classify)?.into();
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(classify))))
    }
}

/// Returns an error that object_store retries. Every request of ours may be repeated: files are named by their content.
fn classify(error: reqwest::Error) -> HttpError {
    let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request };
    HttpError::new(kind, error.without_url())
}
