//! Checks the ID token of an OpenID Connect sign-in: that the identity provider has signed it, and that its claims are
//! valid (OIDC Core 3.1.3.7).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;
use skep_model::Timestamp;

use super::Error;
use super::claims::texts;

/// Google documents this short form of its issuer beside the usual one.
const GOOGLE: (&str, &str) = ("https://accounts.google.com", "accounts.google.com");

pub(super) struct IdToken<'a> {
    signed: &'a str,
    signature: &'a str,
    header: Value,
    algorithm: Algorithm,
    claims: Value,
}

impl<'a> IdToken<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, Error> {
        let object = |part: &str| {
            let value = BASE64.decode(part).ok().and_then(|json| serde_json::from_slice(&json).ok());
            value.filter(Value::is_object).ok_or(Error::MalformedToken)
        };
        let (signed, signature) = text.rsplit_once('.').ok_or(Error::MalformedToken)?;
        if signed.matches('.').count() == 3 {
            return Err(Error::EncryptedToken);
        }
        let (header, claims) = signed.split_once('.').ok_or(Error::MalformedToken)?;
        let header = object(header)?;
        if header.get("crit").is_some() {
            return Err(Error::MalformedToken);
        }
        let name = header["alg"].as_str().unwrap_or("none");
        // The library has no algorithm `none`.
        let algorithm = name.parse().map_err(|_| Error::Algorithm(name.to_owned()))?;
        Ok(Self { signed, signature, algorithm, claims: object(claims)?, header })
    }

    /// Whether the client secret is the key, as at an Authentik without a signing key.
    pub(super) fn is_signed_by_secret(&self) -> bool {
        matches!(self.algorithm, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512)
    }

    /// Returns the claims if the token is signed with the client secret.
    pub(super) fn verify_by_secret(self, secret: &str) -> Result<Value, Error> {
        let is_valid = !secret.is_empty() && self.is_signed_with(&DecodingKey::from_secret(secret.as_bytes()));
        if is_valid { Ok(self.claims) } else { Err(Error::WrongSignature("oidc.client-secret")) }
    }

    /// Returns the claims if the token is signed with a key of the JWK set.
    pub(super) fn verify_by_keys(self, set: &Value) -> Result<Value, Error> {
        let agrees = |key: &Value, member: &str| {
            key[member].is_null() || self.header[member].is_null() || key[member] == self.header[member]
        };
        let may_sign = |key: &&Value| key["use"] != "enc" && agrees(key, "kid") && agrees(key, "alg");
        let mut keys = set["keys"].as_array().into_iter().flatten().filter(may_sign).filter_map(public_key);
        let is_valid = keys.any(|key| self.is_signed_with(&key));
        if is_valid { Ok(self.claims) } else { Err(Error::WrongSignature("any key at the provider's jwks_uri")) }
    }

    fn is_signed_with(&self, key: &DecodingKey) -> bool {
        jsonwebtoken::crypto::verify(self.signature, self.signed.as_bytes(), key, self.algorithm).unwrap_or(false)
    }
}

fn public_key(key: &Value) -> Option<DecodingKey> {
    let part = |name: &str| Some(key[name].as_str()?.trim_end_matches('='));
    match key["kty"].as_str()? {
        "RSA" => DecodingKey::from_rsa_components(part("n")?, part("e")?).ok(),
        "EC" => DecodingKey::from_ec_components(part("x")?, part("y")?).ok(),
        "OKP" => DecodingKey::from_ed_components(part("x")?).ok(),
        _ => None,
    }
}

pub(super) fn check(claims: &Value, issuer: &Value, client_id: &str, nonce: &str, now: Timestamp) -> Result<(), Error> {
    let checks = [
        ("iss", claims["iss"] == *issuer || (*issuer == GOOGLE.0 && claims["iss"] == GOOGLE.1)),
        ("aud", texts(&claims["aud"]).contains(&client_id)),
        ("azp", claims.get("azp").is_none_or(|party| party == client_id)),
        ("nonce", claims["nonce"] == nonce),
        ("exp", claims["exp"].as_f64().is_some_and(|end| now < Timestamp::from_secs(end as i64))),
        ("sub", claims["sub"].is_string()),
    ];
    checks.iter().find(|(_, holds)| !holds).map_or(Ok(()), |(name, _)| Err(Error::WrongClaim(name)))
}
