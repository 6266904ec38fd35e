//! Single sign-on with OpenID Connect: the authorization code flow with PKCE. The page keeps the state and the
//! verifier, so any manager can finish what another began.
//!
//! The ID token comes straight from the provider over TLS, which stands in for its signature (OIDC Core 3.1.3.7).
//! Checking the signature would add no trust, because its keys would come from the same provider over the same TLS.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use reqwest::Url;
use serde_json::Value;
use skep_api::session::OidcStart;
use skep_model::Timestamp;
use skep_model::access::Role;
use skep_model::settings::{self, Settings};
use skep_telemetry::http;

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
    #[error("{user} has no role: oidc.roles names none of the {claim} {values:?}")]
    NoRole { user: String, claim: String, values: Vec<String> },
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
        let [id, secret] = [settings::OIDC_CLIENT_ID, settings::OIDC_CLIENT_SECRET].map(|it| self.settings.text(it));
        let fields = [
            ("grant_type", "authorization_code"),
            ("client_id", id),
            ("code", code),
            ("redirect_uri", redirect),
            ("code_verifier", verifier),
        ];
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let mut request = self
            .client
            .post(self.endpoint("token_endpoint")?)
            .header("content-type", "application/x-www-form-urlencoded");
        if !secret.is_empty() {
            let [id, secret] = [id, secret].map(|it| String::from_iter(form_urlencoded::byte_serialize(it.as_bytes())));
            request = request.basic_auth(id, Some(secret));
        }
        let tokens = http::send(request.body(form)).await?;
        let id_token = tokens["id_token"].as_str().ok_or(Error::Missing("ID token"))?;
        let mut claims = claims_of(id_token).ok_or(Error::MalformedToken)?;
        check(&claims, &self.metadata["issuer"], id, &token::digest(verifier), skep_os::clock::now())?;
        // Some providers keep all other claims out of the ID token.
        if claims[self.settings.text(settings::OIDC_CLAIM)].is_null()
            && let Ok(url) = self.endpoint("userinfo_endpoint")
        {
            let access_token = tokens["access_token"].as_str().ok_or(Error::Missing("access token"))?;
            let more = http::send(self.client.get(url).bearer_auth(access_token)).await?;
            claims = if more["sub"] == claims["sub"] { more } else { claims };
        }
        user(&claims, &self.settings)
    }
}

fn claims_of(id_token: &str) -> Option<Value> {
    let payload = BASE64.decode(id_token.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&payload).ok()
}

/// A claim is one text or a list of them.
fn texts(claim: &Value) -> Vec<&str> {
    claim.as_array().into_iter().flatten().chain([claim]).filter_map(Value::as_str).collect()
}

fn check(claims: &Value, issuer: &Value, client_id: &str, nonce: &str, now: Timestamp) -> Result<(), Error> {
    let checks = [
        ("iss", claims["iss"] == *issuer),
        ("aud", texts(&claims["aud"]).contains(&client_id)),
        ("azp", claims.get("azp").is_none_or(|party| party == client_id)),
        ("nonce", claims["nonce"] == nonce),
        ("exp", claims["exp"].as_f64().is_some_and(|end| now < Timestamp::from_secs(end as i64))),
        ("sub", claims["sub"].is_string()),
    ];
    checks.iter().find(|(_, holds)| !holds).map_or(Ok(()), |(name, _)| Err(Error::WrongClaim(name)))
}

fn user(claims: &Value, settings: &Settings) -> Result<(String, Role), Error> {
    // At many providers, users can enter any address.
    let values = |claim: &str| {
        if claim == "email" && claims["email_verified"] != true { Vec::new() } else { texts(&claims[claim]) }
    };
    let name = ["email", "preferred_username", "sub"].into_iter().flat_map(values).next().unwrap_or_default();
    let name = format!("{:.200}", skep_model::text::plain(name));
    let claim = settings.text(settings::OIDC_CLAIM);
    match settings.oidc_role(&values(claim)) {
        Some(role) => Ok((name, role)),
        None => {
            let values = values(claim).into_iter().map(str::to_owned).collect();
            Err(Error::NoRole { user: name, claim: claim.to_owned(), values })
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_claim_of_an_id_token_is_checked() {
        let right = json!({ "iss": "i", "aud": ["x", "skep"], "azp": "skep", "nonce": "n", "exp": 11, "sub": "s" });
        let now = Timestamp::from_secs(10);
        let verdict = |claims: &Value| check(claims, &json!("i"), "skep", "n", now).map_err(|error| error.to_string());
        assert_eq!(verdict(&right), Ok(()));
        for name in right.as_object().unwrap().keys() {
            let mut wrong = right.clone();
            wrong[name] = json!(10);
            assert_eq!(verdict(&wrong), Err(format!("the ID token has a wrong {name}")));
        }
    }

    #[test]
    fn only_a_verified_address_gives_a_role() {
        let settings = serde_json::from_value(json!({ "oidc.claim": "email", "oidc.roles": "a@b=admin" })).unwrap();
        assert!(user(&json!({ "email": "a@b" }), &settings).is_err());
        assert_eq!(user(&json!({ "email": "a@b", "email_verified": true }), &settings).unwrap().1, Role::Admin);
    }
}
