//! The helpers of a template that generate a value, such as `${password:32}`. Lengths and alphabets are Dokploy's,
//! because applications depend on them.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Map, Value};
use sha2::Sha256;
use skep_model::Timestamp;

use crate::{Result, limits};

const NANOSECONDS_PER_SECOND: i64 = 1_000_000_000;
const NANOSECONDS_PER_MILLISECOND: i64 = 1_000_000;
/// Lifetime of a JSON Web Token whose template names none. Applications use such tokens as API keys.
const TOKEN_SECONDS: i64 = 10 * 365 * 24 * 3600;

/// The source of generated values.
pub struct Generator<'a> {
    pub now: Timestamp,
    /// Returns a byte that is fit for secrets.
    pub random: &'a dyn Fn() -> u8,
}

impl Generator<'_> {
    /// Returns the value of a helper that generates a secret, or `None` if `helper` is no such helper.
    pub(crate) fn secret(&self, helper: &str, argument: Option<&str>) -> Result<Option<String>> {
        let length = |default: usize| match argument.and_then(|length| length.parse().ok()) {
            None | Some(0) => Ok(default),
            Some(length) if length <= limits::SECRET_LENGTH => Ok(length),
            Some(_) => Err(format!("a generated secret may have a length of {} at most", limits::SECRET_LENGTH)),
        };
        Ok(Some(match helper {
            "password" => self.word(b"abcdefghijklmnopqrstuvwxyz0123456789", length(16)?),
            "hash" => self.hex(length(8)?),
            "base64" => BASE64_STANDARD.encode(Vec::from_iter((0..length(32)?).map(|_| (self.random)()))),
            "uuid" => {
                let [a, b, c, d, e] = [8, 4, 3, 3, 12].map(|length| self.hex(length));
                format!("{a}-{b}-4{c}-{}{d}-{e}", self.word(b"89ab", 1))
            }
            // Despite its name, `${jwt:32}` is no token: it gives 32 random bytes in hexadecimal.
            "jwt" if argument.is_some_and(|length| length.parse::<usize>().is_ok()) => self.hex(2 * length(32)?),
            _ => return Ok(None),
        }))
    }

    /// Returns the value of a helper that generates no secret, or `None` if `helper` is no such helper.
    pub(crate) fn public(&self, helper: &str, argument: Option<&str>) -> Result<Option<String>> {
        let time = |unit: i64| {
            let Some(text) = argument else { return Ok(self.now.0 / unit) };
            let moment = Timestamp::parse_moment(text, self.now);
            moment.map(|moment| moment.0 / unit).ok_or_else(|| format!("{text:?} is no time"))
        };
        Ok(Some(match (helper, argument) {
            ("username", None) => self.word(b"abcdefghijklmnopqrstuvwxyz", 8),
            // From 10000 to 29999, which is below the ports that the swarm and the kernel choose.
            ("randomPort", None) => self.word(b"12", 1) + &self.word(b"0123456789", 4),
            ("timestamp", None) | ("timestampms", _) => time(NANOSECONDS_PER_MILLISECOND)?.to_string(),
            ("timestamps", _) => time(NANOSECONDS_PER_SECOND)?.to_string(),
            _ => return Ok(None),
        }))
    }

    /// Returns a JSON Web Token that is signed with HS256. Without a key, a random one signs it.
    pub(crate) fn token(&self, key: Option<String>, claims: Option<String>) -> Result<String> {
        let claims = claims.map(|claims| serde_json::from_str::<Map<String, Value>>(&claims)).transpose();
        let mut claims = claims.map_err(|_| "the payload of a ${jwt} is no JSON object")?.unwrap_or_default();
        let now = self.now.0 / NANOSECONDS_PER_SECOND;
        claims.entry("iss").or_insert("skep".into());
        claims.entry("iat").or_insert(now.into());
        claims.entry("exp").or_insert((now + TOKEN_SECONDS).into());
        let parts = [r#"{"alg":"HS256","typ":"JWT"}"#.to_owned(), Value::Object(claims).to_string()];
        let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".");
        let key = key.unwrap_or_else(|| self.hex(64));
        let mut signer = Hmac::<Sha256>::new_from_slice(key.as_bytes()).map_err(|error| error.to_string())?;
        signer.update(signed.as_bytes());
        Ok(format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signer.finalize().into_bytes())))
    }

    pub(crate) fn hex(&self, length: usize) -> String {
        self.word(b"0123456789abcdef", length)
    }

    fn word(&self, alphabet: &[u8], length: usize) -> String {
        // Higher bytes would make the first letters of the alphabet more likely.
        let fair = 256 - 256 % alphabet.len();
        let numbers = std::iter::repeat_with(|| usize::from((self.random)())).filter(|number| *number < fair);
        numbers.take(length).map(|number| char::from(alphabet[number % alphabet.len()])).collect()
    }
}
