//! Single sign-on to the dashboard with OpenID Connect, by the authorization code flow with PKCE.
//!
//! The page in the browser stores the flow's `state` value and the PKCE verifier, so any manager can finish a sign-in
//! that another manager began.
//!
//! The identity provider's keys are fetched for each sign-in, so the rotation or withdrawal of a key takes effect at
//! once.

mod claims;
mod id_token;
#[cfg(test)]
mod tests;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use reqwest::Url;
use serde_json::Value;
use skep_api::session::OidcStart;
use skep_model::admin::access::Role;
use skep_model::admin::settings::{self, Settings};
use skep_telemetry::http;

use self::id_token::IdToken;
use super::token;

/// The reason why a sign-in failed, which the user is shown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("oidc.issuer is not set")]
    NoIssuer,
    #[error(transparent)]
    Http(#[from] skep_telemetry::Error),
    #[error("the provider's issuer is {0}, which is not oidc.issuer")]
    OtherIssuer(Value),
    #[error("the provider has no {0} with https://")]
    NoEndpoint(&'static str),
    #[error("the provider sent no {0}")]
    Missing(&'static str),
    #[error("the provider's ID token is malformed")]
    MalformedToken,
    #[error("the ID token has a wrong {0}")]
    WrongClaim(&'static str),
    #[error("the provider's ID token is encrypted; switch that off for this client")]
    EncryptedToken,
    #[error("the ID token has the signature algorithm {0:.20}; choose RS256 or ES256 at the provider")]
    Algorithm(String),
    #[error("the ID token is not signed with {0}")]
    WrongSignature(&'static str),
    #[error("the provider takes no client secret, only {0}; allow client_secret_basic or client_secret_post there")]
    NoClientAuthentication(String),
    #[error("{user} has no role: {cause:.2000}")]
    NoRole { user: String, cause: String },
}

pub(crate) struct Provider {
    settings: Settings,
    client: reqwest::Client,
    /// Its discovery document.
    metadata: Value,
}

impl Provider {
    pub(crate) async fn discover(settings: Settings) -> Result<Self, Error> {
        let issuer = settings.text(settings::OIDC_ISSUER).trim_end_matches('/');
        if issuer.is_empty() {
            return Err(Error::NoIssuer);
        }
        let client = http::client(settings.text(settings::TRUSTED_CA))?;
        let metadata = http::send(client.get(format!("{issuer}/.well-known/openid-configuration"))).await?;
        if metadata["issuer"].as_str().map(|own| own.trim_end_matches('/')) != Some(issuer) {
            return Err(Error::OtherIssuer(metadata["issuer"].clone()));
        }
        Ok(Self { settings, client, metadata })
    }

    fn endpoint(&self, name: &'static str) -> Result<Url, Error> {
        let url = self.metadata[name].as_str().filter(|url| url.starts_with("https://"));
        url.and_then(|url| url.parse().ok()).ok_or(Error::NoEndpoint(name))
    }

    /// Returns the URL that the browser must open, and what the page must keep until it is back at `redirect`.
    pub(crate) fn begin(&self, redirect: &str) -> Result<OidcStart, Error> {
        let mut url = self.endpoint("authorization_endpoint")?;
        let (state, verifier) = (token::random(), token::random());
        let nonce = token::digest(&verifier);
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", self.settings.text(settings::OIDC_CLIENT_ID)),
            ("redirect_uri", redirect),
            ("scope", self.settings.text(settings::OIDC_SCOPES)),
            ("state", &state),
            ("nonce", &nonce),
            ("code_challenge", &BASE64.encode(digest(&SHA256, verifier.as_bytes()))),
            ("code_challenge_method", "S256"),
        ]);
        Ok(OidcStart { url: url.into(), state, verifier })
    }

    /// Returns the user's name and role.
    pub(crate) async fn finish(&self, redirect: &str, code: &str, verifier: &str) -> Result<(String, Role), Error> {
        let tokens = http::send(self.token_request(redirect, code, verifier)?).await?;
        let id_token = IdToken::parse(tokens["id_token"].as_str().ok_or(Error::Missing("ID token"))?)?;
        let mut claims = if id_token.is_signed_by_secret() {
            id_token.verify_by_secret(self.settings.text(settings::OIDC_CLIENT_SECRET))?
        } else {
            id_token.verify_by_keys(&http::send(self.client.get(self.endpoint("jwks_uri")?)).await?)?
        };
        let client_id = self.settings.text(settings::OIDC_CLIENT_ID);
        id_token::check(&claims, &self.metadata["issuer"], client_id, &token::digest(verifier), skep_os::clock::now())?;
        // Some providers keep all other claims out of the ID token.
        if claims::are_incomplete(&claims, &self.settings)
            && let Ok(url) = self.endpoint("userinfo_endpoint")
        {
            let access_token = tokens["access_token"].as_str().ok_or(Error::Missing("access token"))?;
            claims::merge(&mut claims, http::send(self.client.get(url).bearer_auth(access_token)).await?);
        }
        claims::user(&claims, &self.settings)
    }

    /// The request names the client in one way only (RFC 6749 2.3): Okta refuses it otherwise.
    fn token_request(&self, redirect: &str, code: &str, verifier: &str) -> Result<reqwest::RequestBuilder, Error> {
        let id = self.settings.text(settings::OIDC_CLIENT_ID);
        let secret = self.settings.text(settings::OIDC_CLIENT_SECRET);
        let mut request = self.client.post(self.endpoint("token_endpoint")?);
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect),
            ("code_verifier", verifier),
        ];
        let methods = claims::texts(&self.metadata["token_endpoint_auth_methods_supported"]);
        if secret.is_empty() {
            fields.push(("client_id", id));
        } else if methods.is_empty() || methods.contains(&"client_secret_basic") {
            let encoded = |text: &str| String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
            request = request.basic_auth(encoded(id), Some(encoded(secret)));
        } else if methods.contains(&"client_secret_post") {
            fields.extend([("client_id", id), ("client_secret", secret)]);
        } else {
            return Err(Error::NoClientAuthentication(methods.join(", ")));
        }
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        Ok(request.header("content-type", "application/x-www-form-urlencoded").body(form))
    }
}
