//! Registry credentials as clients send them.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use serde::Deserialize;

use super::ImageError;

/// The JSON object in `X-Registry-Auth`. Its `Debug` output has no credentials.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct RegistryAuth {
    pub username: String,
    pub password: String,
    /// Used by older clients: base64 of `user:password`.
    pub auth: String,
    pub serveraddress: String,
    /// OAuth2 refresh token, used instead of a password.
    pub identitytoken: String,
    /// Bearer token that is sent unchanged.
    pub registrytoken: String,
}

impl RegistryAuth {
    /// Parses the header's value; an empty one means no credentials. Like Docker, accepts both base64 alphabets, and
    /// `null` for a member that is not set.
    pub fn from_header(value: &str) -> Result<Option<Self>, ImageError> {
        let value = value.trim();
        if value.is_empty() {
            return Ok(None);
        }
        let bad = |what: &str| ImageError::Invalid(format!("invalid X-Registry-Auth header: {what}"));
        let bytes = decode(value).ok_or_else(|| bad("not base64"))?;
        if bytes.is_empty() || bytes == b"null" {
            return Ok(None);
        }
        let not_json = |_| bad("not a JSON object of credentials");
        serde_json::from_slice(&bytes).and_then(Self::from_members).map(Some).map_err(not_json)
    }

    /// Parses `X-Registry-Config`, which has credentials by registry. As in moby, one that cannot be read means none.
    pub fn by_domain(header: &str) -> BTreeMap<String, Self> {
        let all = decode(header).and_then(|bytes| serde_json::from_slice::<BTreeMap<String, _>>(&bytes).ok());
        let entry =
            |(address, members): (String, _)| Some((domain_of(&address).to_owned(), Self::from_members(members).ok()?));
        all.into_iter().flatten().filter_map(entry).collect()
    }

    /// Go ignores the case of member names.
    fn from_members(members: serde_json::Map<String, serde_json::Value>) -> serde_json::Result<Self> {
        let set = members.into_iter().filter(|(_, value)| !value.is_null());
        serde_json::from_value(set.map(|(name, value)| (name.to_lowercase(), value)).collect()).map(Self::normalised)
    }

    fn normalised(mut self) -> Self {
        if self.username.is_empty() && !self.auth.is_empty() {
            let decoded = STANDARD.decode(&self.auth).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            if let Some((user, password)) = decoded.as_deref().and_then(|text| text.split_once(':')) {
                self.username = user.to_owned();
                self.password = password.trim_end_matches('\0').to_owned();
            }
        }
        self
    }

    pub fn is_empty(&self) -> bool {
        self.username.is_empty() && self.identitytoken.is_empty() && self.registrytoken.is_empty()
    }
}

impl fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegistryAuth(..)")
    }
}

fn decode(value: &str) -> Option<Vec<u8>> {
    URL_SAFE
        .decode(value)
        .or_else(|_| STANDARD.decode(value))
        .or_else(|_| base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(value.trim_end_matches('=')))
        .ok()
}

/// Returns the domain of a registry's address, as references have it.
pub(crate) fn domain_of(address: &str) -> &str {
    match address.trim_start_matches("https://").trim_start_matches("http://").split('/').next() {
        None | Some("" | "index.docker.io") => "docker.io",
        Some(host) => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_credentials_are_parsed_in_both_alphabets() {
        let json = br#"{"username":"bee","password":"h\u00f8ney??>>","serveraddress":"r:5000"}"#;
        for value in [STANDARD.encode(json), URL_SAFE.encode(json)] {
            let auth = RegistryAuth::from_header(&value).unwrap().unwrap();
            assert_eq!((auth.username.as_str(), auth.password.as_str()), ("bee", "høney??>>"));
            assert_eq!(format!("{auth:?}"), "RegistryAuth(..)");
        }
        let some = STANDARD.encode(br#"{"username":"bee","password":"x","auth":null,"email":null}"#);
        assert_eq!(RegistryAuth::from_header(&some).unwrap().unwrap().username, "bee");
        assert_eq!(RegistryAuth::from_header("").unwrap(), None);
        assert!(RegistryAuth::from_header("e30=").unwrap().unwrap().is_empty());
        assert!(RegistryAuth::from_header("!!!").is_err());
    }

    #[test]
    fn the_old_auth_field_is_supported() {
        let json = format!(r#"{{"auth":"{}"}}"#, STANDARD.encode("bee:honey"));
        let auth = RegistryAuth::from_header(&STANDARD.encode(json)).unwrap().unwrap();
        assert_eq!((auth.username.as_str(), auth.password.as_str()), ("bee", "honey"));
    }
}
