//! Connection to one registry during an operation: finds the base URL that works, stores the credentials, and repeats
//! requests after temporary failures.

mod tags;

use std::sync::{Arc, Mutex};

use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderMap, HeaderValue, RANGE};
use reqwest::{Body, Method, Response, Url};
use skep_model::containers::reference::Reference;
use skep_os::locked;
use skep_outbound::Redirects;
use skep_outbound::retry::{ATTEMPTS, FIRST_PAUSE, Retries};

use super::auth::{Challenge, fetch_token};
use super::body::{MAX_REFUSAL_BYTES, start_of};
use super::endpoint::Endpoint;
use super::manifest;
use super::words::{self, Refusal};
use super::{READ_TIMEOUT, Settings};
use crate::id::Digest;
use crate::{ImageError, RegistryAuth, Result};

const MAX_MANIFEST_BYTES: usize = 8 * 1024 * 1024;

/// Returns the manifest or index with this digest, if this host has it.
pub(crate) type Known<'a> = dyn Fn(&Digest) -> Option<Vec<u8>> + Send + Sync + 'a;

pub(crate) struct Session {
    pub(crate) settings: Arc<Settings>,
    client: reqwest::Client,
    /// `https://host/v2/path`.
    repository: String,
    base: String,
    endpoint: Endpoint,
    actions: &'static str,
    path: String,
    auth: Option<RegistryAuth>,
    authorization: Mutex<Option<HeaderValue>>,
}

/// A request that can be repeated.
pub(crate) struct Request<'a> {
    pub(crate) method: Method,
    pub(crate) url: String,
    pub(crate) headers: HeaderMap,
    /// Creates the body for each attempt.
    pub(crate) body: Option<&'a (dyn Fn() -> Body + Send + Sync)>,
    pub(crate) attempts: u32,
}

impl<'a> Request<'a> {
    pub(crate) fn new(method: Method, url: impl Into<String>) -> Self {
        Self { method, url: url.into(), headers: HeaderMap::new(), body: None, attempts: ATTEMPTS }
    }

    pub(crate) fn header(mut self, name: &'static str, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.append(name, value);
        }
        self
    }

    pub(crate) fn body(mut self, body: &'a (dyn Fn() -> Body + Send + Sync)) -> Self {
        self.body = Some(body);
        self
    }

    /// For requests that cannot simply be repeated, and for those whose result a user is waiting for.
    pub(crate) fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts;
        self
    }
}

/// Bytes of a manifest or index, with their digest.
pub(crate) struct Fetched {
    pub(crate) bytes: Vec<u8>,
    pub(crate) digest: Digest,
    pub(crate) media_type: String,
}

impl Session {
    /// Connects to the first endpoint that answers. Plain HTTP is tried only if the endpoint does not speak TLS. So
    /// credentials that were refused over HTTPS are never sent unencrypted.
    pub(crate) async fn open(
        settings: &Arc<Settings>,
        reference: &Reference,
        auth: Option<&RegistryAuth>,
        actions: &'static str,
    ) -> Result<Self> {
        let endpoints = settings.endpoints(&reference.domain).await;
        Self::first(settings, endpoints, reference, auth, actions, None).await
    }

    /// Connects and fetches a manifest, from a mirror if one has it, otherwise from the registry itself.
    pub(crate) async fn find(
        settings: &Arc<Settings>,
        reference: &Reference,
        auth: Option<&RegistryAuth>,
        tag_or_digest: &str,
        known: Option<&Known<'_>>,
    ) -> Result<(Self, Fetched)> {
        for mirror in settings.mirrors(&reference.domain).await {
            let base = mirror.base.clone();
            let found = async {
                // The credentials are for the registry, not for its mirrors.
                let session = Self::first(settings, vec![mirror], reference, None, "pull", Some(tag_or_digest)).await?;
                let manifest = session.top(reference, tag_or_digest, known).await?;
                Ok::<_, ImageError>((session, manifest))
            };
            match found.await {
                Ok(found) => return Ok(found),
                Err(error) => {
                    tracing::debug!(mirror = base, %error, "could not use a registry mirror, trying the next one")
                }
            }
        }
        let own = settings.endpoints(&reference.domain).await;
        let session = Self::first(settings, own, reference, auth, "pull", Some(tag_or_digest)).await?;
        let manifest = session.top(reference, tag_or_digest, known).await?;
        Ok((session, manifest))
    }

    async fn first(
        settings: &Arc<Settings>,
        endpoints: Vec<Endpoint>,
        reference: &Reference,
        auth: Option<&RegistryAuth>,
        actions: &'static str,
        manifest: Option<&str>,
    ) -> Result<Self> {
        let mut failure = None;
        let auth = auth.filter(|auth| !auth.is_empty());
        for endpoint in endpoints {
            let session = Self::new(settings, &endpoint, &reference.path, auth, actions)?;
            match session.ping().await {
                Ok(challenge) => {
                    locked(&settings.reached).insert(reference.domain.clone());
                    if let Some(challenge) = challenge {
                        session.authorize(&challenge, None).await.map_err(|error| session.named(manifest, error))?;
                    }
                    return Ok(session);
                }
                Err(error) => {
                    tracing::debug!(endpoint = endpoint.base, %error, "could not reach a registry endpoint");
                    failure = Some(error);
                }
            }
        }
        // On a host without the internet, a mistyped name of a local image must not wait for Docker Hub.
        let is_unseen_hub = reference.domain == "docker.io" && !locked(&settings.reached).contains("docker.io");
        Err(match failure {
            Some(ImageError::Unreachable(text)) if is_unseen_hub => ImageError::Registry(text),
            Some(error) => error,
            None => ImageError::Registry("no registry endpoint".to_owned()),
        })
    }

    fn new(
        settings: &Arc<Settings>,
        endpoint: &Endpoint,
        path: &str,
        auth: Option<&RegistryAuth>,
        actions: &'static str,
    ) -> Result<Self> {
        Ok(Self {
            settings: Arc::clone(settings),
            client: settings.client(endpoint, Redirects::Anywhere)?,
            repository: format!("{}/v2/{path}", endpoint.base),
            base: endpoint.base.clone(),
            endpoint: endpoint.clone(),
            actions,
            path: path.to_owned(),
            auth: auth.cloned(),
            authorization: Mutex::new(None),
        })
    }

    /// Checks whether there is a registry, and returns its challenge. Like Docker, accepts any response, because a
    /// registry that serves static files, or is below a path, may have nothing at this URL.
    async fn ping(&self) -> Result<Option<Challenge>> {
        let url = format!("{}/v2/", self.base);
        let response = self.attempt(&Request::new(Method::GET, &url).attempts(2)).await?;
        let asks = response.status().as_u16() == 401 && self.is_own(response.url().as_str());
        Ok(Challenge::from_headers(response.headers()).filter(|_| asks))
    }

    /// Checks credentials with a registry.
    pub(crate) async fn login(settings: &Arc<Settings>, domain: &str, auth: &RegistryAuth) -> Result<()> {
        let reference = Reference { domain: domain.to_owned(), path: String::new(), tag: None, digest: None };
        let session = Self::open(settings, &reference, Some(auth), "pull").await?;
        let url = format!("{}/v2/", session.base);
        let response = session.attempt(&Request::new(Method::GET, &url).attempts(2)).await?;
        match response.status().as_u16() {
            200..300 => Ok(()),
            401 | 403 => {
                Err(ImageError::Unauthorized(format!("login attempt to {url} failed with status: 401 Unauthorized")))
            }
            status => {
                Err(Refusal::parse(status, &start_of(response, MAX_REFUSAL_BYTES).await.unwrap_or_default())
                    .into_error())
            }
        }
    }

    fn header(&self) -> Option<HeaderValue> {
        locked(&self.authorization).clone()
    }

    /// Gets the authorization that a challenge requires. `scope` is the scope of a later challenge, if it is not the
    /// default one.
    async fn authorize(&self, challenge: &Challenge, scope: Option<String>) -> Result<()> {
        use base64::Engine as _;
        let text = match challenge {
            Challenge::Basic => match &self.auth {
                Some(auth) if !auth.username.is_empty() => {
                    let pair = format!("{}:{}", auth.username, auth.password);
                    format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(pair))
                }
                _ => return Err(ImageError::Unauthorized("no basic auth credentials".to_owned())),
            },
            Challenge::Bearer { realm, service, .. } => match &self.auth {
                Some(auth) if !auth.registrytoken.is_empty() => format!("Bearer {}", auth.registrytoken),
                auth => {
                    if auth.is_some() {
                        self.check_realm(realm)?;
                    }
                    let own = (!self.path.is_empty()).then(|| format!("repository:{}:{}", self.path, self.actions));
                    let scopes: Vec<String> = scope.or(own).into_iter().collect();
                    // A refresh token is in the request's body, which a redirect would repeat.
                    let client = match auth.as_ref().is_some_and(|auth| !auth.identitytoken.is_empty()) {
                        true => self.settings.client(&self.endpoint, Redirects::SameOrigin)?,
                        false => self.client.clone(),
                    };
                    let token = fetch_token(&client, realm, service, &scopes, auth.as_ref()).await?;
                    format!("Bearer {token}")
                }
            },
        };
        let mut value = HeaderValue::try_from(text)
            .map_err(|_| ImageError::Registry("the registry's token cannot be sent in a header".to_owned()))?;
        value.set_sensitive(true);
        *locked(&self.authorization) = Some(value);
        Ok(())
    }

    /// If a registry is reached over TLS, its credentials must not be sent to a token service without TLS.
    fn check_realm(&self, realm: &str) -> Result<()> {
        if self.endpoint.insecure || self.base.starts_with("http://") || !realm.starts_with("http://") {
            return Ok(());
        }
        let host = super::endpoint::host_and_port(realm);
        if self.settings.is_named_insecure(host) {
            return Ok(());
        }
        Err(ImageError::Registry(format!(
            "{} names a token service without TLS, {realm}: credentials are not sent there unless {host} is an insecure registry",
            self.base
        )))
    }

    /// Adds the request that needed credentials to the error, as Docker does: a login's, or the first for a manifest,
    /// which is a HEAD request for a tag.
    fn named(&self, manifest: Option<&str>, error: ImageError) -> ImageError {
        let asked = match manifest {
            _ if self.path.is_empty() => format!("Get \"{}/v2/\"", self.base),
            Some(reference) => {
                let verb = if reference.parse::<Digest>().is_ok() { "Get" } else { "Head" };
                format!("{verb} \"{}\"", self.url(&format!("manifests/{reference}")))
            }
            None => return error,
        };
        match error {
            ImageError::Unauthorized(why) => ImageError::Unauthorized(format!("{asked}: {why}")),
            other => other,
        }
    }

    /// Sends a request, and repeats it after temporary failures.
    async fn attempt(&self, request: &Request<'_>) -> Result<Response> {
        let mut retries = Retries::new(request.attempts);
        loop {
            let mut builder =
                self.client.request(request.method.clone(), &request.url).headers(request.headers.clone());
            if let Some(value) = self.header().filter(|_| self.is_own(&request.url)) {
                builder = builder.header(AUTHORIZATION, value);
            }
            if let Some(body) = request.body {
                builder = builder.body(body());
            }
            let outcome = answer(request, builder).await?;
            let Some(pause) = retries.pause_after(&outcome) else {
                return outcome.map_err(|error| words::transport(request.method.as_str(), &request.url, &error));
            };
            tracing::debug!(url = request.url, ?pause, "registry request failed, trying again");
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns whether a URL belongs to the registry itself. Only these get its credentials.
    fn is_own(&self, url: &str) -> bool {
        match (Url::parse(&self.base), Url::parse(url)) {
            (Ok(base), Ok(url)) => base.origin() == url.origin(),
            _ => false,
        }
    }

    /// Sends a request. If the registry requires other or newer credentials, gets them and sends it once more.
    pub(crate) async fn send(&self, request: &Request<'_>) -> Result<Response> {
        let response = self.attempt(request).await?;
        if response.status().as_u16() != 401 || !self.is_own(response.url().as_str()) {
            return Ok(response);
        }
        let Some(challenge) = Challenge::from_headers(response.headers()) else { return Ok(response) };
        let useless = match (&challenge, &self.auth) {
            (Challenge::Basic, Some(auth)) => auth.username.is_empty() || self.header().is_some(),
            (Challenge::Basic, None) => true,
            (Challenge::Bearer { .. }, auth) => auth.as_ref().is_some_and(|auth| !auth.registrytoken.is_empty()),
        };
        if useless {
            return Ok(response);
        }
        let scope = match &challenge {
            Challenge::Bearer { scope, .. } => scope.clone(),
            Challenge::Basic => None,
        };
        self.authorize(&challenge, scope).await?;
        self.attempt(request).await
    }

    /// Same as [`Self::send`], but returns unsuccessful responses as a refusal.
    pub(crate) async fn send_ok(&self, request: &Request<'_>) -> Result<Result<Response, Refusal>> {
        let response = self.send(request).await?;
        if response.status().is_success() {
            return Ok(Ok(response));
        }
        let status = response.status().as_u16();
        let of_token = Challenge::refusal(status, response.headers());
        let body = start_of(response, MAX_REFUSAL_BYTES).await.unwrap_or_default();
        Ok(Err(of_token.unwrap_or_else(|| Refusal::parse(status, &body))))
    }

    pub(crate) fn url(&self, rest: &str) -> String {
        format!("{}/{rest}", self.repository)
    }

    /// Completes a `Location` header. A registry behind a TLS proxy may return a URL with `http`.
    pub(crate) fn absolute(&self, location: &str) -> String {
        let Ok(base) = Url::parse(&self.base) else { return location.to_owned() };
        let Ok(mut url) = base.join(location) else { return location.to_owned() };
        if (base.scheme(), url.scheme()) == ("https", "http") && (base.host(), base.port()) == (url.host(), url.port())
        {
            let _ = url.set_scheme("https");
        }
        url.into()
    }

    fn manifest_request(&self, method: Method, tag_or_digest: &str) -> Request<'static> {
        let request = Request::new(method, self.url(&format!("manifests/{tag_or_digest}")));
        manifest::ACCEPT.iter().fold(request, |request, media_type| request.header(ACCEPT.as_str(), media_type))
    }

    /// Same as [`Self::manifest`], but asks by HEAD first, which rate limits do not count. A refused HEAD has no
    /// reason in it, and some registries lack the method, so a GET follows then.
    async fn top(&self, reference: &Reference, tag_or_digest: &str, known: Option<&Known<'_>>) -> Result<Fetched> {
        let asked = tag_or_digest.parse::<Digest>().ok();
        if let Some(known) = known.filter(|known| asked.as_ref().is_none_or(|digest| known(digest).is_some())) {
            let response = self.send(&self.manifest_request(Method::HEAD, tag_or_digest).attempts(2)).await?;
            let header = |name: &str| response.headers().get(name)?.to_str().ok();
            let digest = asked.or_else(|| header("docker-content-digest")?.parse().ok());
            if let Some(digest) = digest.filter(|_| response.status().is_success())
                && let Some(bytes) = known(&digest)
            {
                return Ok(Fetched {
                    bytes,
                    digest,
                    media_type: header("content-type").unwrap_or_default().to_owned(),
                });
            }
        }
        self.manifest(reference, tag_or_digest).await
    }

    /// Returns a manifest by tag or digest. Its bytes must match the digest.
    pub(crate) async fn manifest(&self, reference: &Reference, tag_or_digest: &str) -> Result<Fetched> {
        let request = self.manifest_request(Method::GET, tag_or_digest);
        let (headers, bytes) = match self.whole(&request).await? {
            Ok(answer) => answer,
            Err(refusal) => return Err(refusal.into_pull_error(&reference.familiar(), &reference.familiar_name())),
        };
        let header = |name: &str| headers.get(name).and_then(|v| v.to_str().ok()).map(str::to_owned);
        let media_type = header("content-type").unwrap_or_default();
        let promised = header("docker-content-digest").and_then(|text| text.parse::<Digest>().ok());
        let digest = Digest::of(&bytes);
        let expected = tag_or_digest.parse::<Digest>().ok().or(promised);
        match expected.filter(|expected| *expected != digest) {
            Some(expected) => {
                Err(ImageError::DigestMismatch { expected: expected.to_string(), actual: digest.to_string() })
            }
            None => Ok(Fetched { bytes, digest, media_type }),
        }
    }

    /// Returns a response with its body, which must be small. Repeats the request if the response is interrupted.
    async fn whole(&self, request: &Request<'_>) -> Result<Result<(HeaderMap, Vec<u8>), Refusal>> {
        let mut attempt = 1;
        'answer: loop {
            let mut response = match self.send_ok(request).await? {
                Ok(response) => response,
                Err(refusal) => return Ok(Err(refusal)),
            };
            let mut bytes = Vec::new();
            loop {
                match next_chunk(&mut response, &request.url).await {
                    Ok(Some(chunk)) => bytes.extend_from_slice(&chunk),
                    Ok(None) => return Ok(Ok((response.headers().clone(), bytes))),
                    Err(error) if attempt >= request.attempts => return Err(error),
                    Err(error) => {
                        tracing::debug!(%error, attempt, "the registry's response was interrupted, trying again");
                        tokio::time::sleep(FIRST_PAUSE * attempt).await;
                        attempt += 1;
                        continue 'answer;
                    }
                }
                if bytes.len() > MAX_MANIFEST_BYTES {
                    let text = format!("{} is larger than {MAX_MANIFEST_BYTES} bytes", request.url);
                    return Err(ImageError::Registry(text));
                }
            }
        }
    }

    /// Returns a small blob after verifying it.
    pub(crate) async fn small_blob(&self, digest: &Digest) -> Result<Vec<u8>> {
        let request = Request::new(Method::GET, self.url(&format!("blobs/{digest}")));
        let (_, bytes) = self.whole(&request).await?.map_err(Refusal::into_error)?;
        let actual = Digest::of(&bytes);
        if actual == *digest {
            Ok(bytes)
        } else {
            Err(ImageError::DigestMismatch { expected: digest.to_string(), actual: actual.to_string() })
        }
    }

    /// Requests a blob starting at `offset`. The response's status tells whether the registry supports that. Returns
    /// `None` if the blob ends there.
    pub(crate) async fn blob(&self, digest: &Digest, offset: u64) -> Result<Option<Response>> {
        let mut request = Request::new(Method::GET, self.url(&format!("blobs/{digest}")));
        if offset > 0 {
            request = request.header(RANGE.as_str(), &format!("bytes={offset}-"));
        }
        match self.send_ok(&request).await? {
            Ok(response) => Ok(Some(response)),
            Err(refusal) if refusal.status == 416 => Ok(None),
            Err(refusal) => Err(refusal.into_error()),
        }
    }
}

/// Waits for the response. There is no time limit while a body is being sent.
async fn answer(request: &Request<'_>, builder: reqwest::RequestBuilder) -> Result<reqwest::Result<Response>> {
    if request.body.is_some() {
        return Ok(builder.send().await);
    }
    let silent = |_| words::silent(request.method.as_str(), &request.url);
    tokio::time::timeout(READ_TIMEOUT, builder.send()).await.map_err(silent)
}

/// Returns the next part of a response, or an error if none arrives in time.
pub(crate) async fn next_chunk(response: &mut Response, url: &str) -> Result<Option<bytes::Bytes>> {
    match tokio::time::timeout(READ_TIMEOUT, response.chunk()).await {
        Ok(chunk) => chunk.map_err(|error| words::transport("GET", url, &error)),
        Err(_) => Err(words::silent("GET", url)),
    }
}
