//! Basic and digest authentication (RFC 7617, RFC 2617). Both return `Continue` with the user's name, or `Break` with
//! the 401 response.

use std::collections::HashMap;
use std::ops::ControlFlow::{self, Break, Continue};

use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{AUTHORIZATION, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{StatusCode, Uri};
use md5::{Digest, Md5};
use skep_routes::header;
use skep_routes::middleware::Users;

use super::password;
use crate::body::{self, Response};

/// Time after which the digest nonce changes. The previous nonce is still accepted.
const NONCE_PERIOD_SECONDS: u64 = 150;

fn credentials<'a>(head: &'a Parts, scheme: &str) -> Option<&'a str> {
    let (own, rest) = header::text(&head.headers, AUTHORIZATION).split_once(' ')?;
    own.eq_ignore_ascii_case(scheme).then_some(rest)
}

fn admit(users: &Users, name: String, head: &mut Parts) -> ControlFlow<Response, String> {
    if users.removes_authorization {
        head.headers.remove(AUTHORIZATION);
    }
    if let Some(field) = &users.header {
        header::remove_if(&mut head.headers, |own| header::is_alias(own, field.as_str()));
        header::set(&mut head.headers, field.clone(), &name);
    }
    Continue(name)
}

fn refuse(challenge: &str) -> ControlFlow<Response, String> {
    let mut response = body::answer(StatusCode::UNAUTHORIZED, "401 Unauthorized\n");
    header::set(response.headers_mut(), CONTENT_TYPE, "text/plain");
    header::set(response.headers_mut(), WWW_AUTHENTICATE, challenge);
    Break(response)
}

pub(super) async fn basic(users: &Users, head: &mut Parts) -> ControlFlow<Response, String> {
    let pair = credentials(head, "Basic").and_then(|text| String::from_utf8(BASE64_STANDARD.decode(text).ok()?).ok());
    // An unknown name takes as long as a wrong password.
    if let Some((name, password)) = pair.as_deref().and_then(|pair| pair.split_once(':'))
        && let Some(hash) = users.hashes.get(name).or(users.hashes.values().next())
        && password::verify(name, password, hash).await
        && users.hashes.contains_key(name)
    {
        return admit(users, name.to_owned(), head);
    }
    refuse(&format!("Basic realm={:?}", users.realm))
}

pub(super) fn digest(users: &Users, head: &mut Parts) -> ControlFlow<Response, String> {
    let mut is_quoted = false;
    let pairs = credentials(head, "Digest").unwrap_or_default().split(|c| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    });
    let fields: HashMap<&str, &str> = pairs.filter_map(|pair| pair.trim().split_once('=')).collect();
    let field = |name| fields.get(name).map_or("", |value| value.trim_matches('"'));
    let md5 = |parts: &[&str]| hex::encode(Md5::digest(parts.join(":")));
    let is_signed = |hash: &String| {
        let request_hash = md5(&[head.method.as_str(), field("uri")]);
        let expected = md5(&[hash, field("nonce"), field("nc"), field("cnonce"), "auth", &request_hash]);
        password::is_equal(&expected, field("response"))
    };
    let is_right = users.hashes.get(field("username")).is_some_and(is_signed)
        && field("uri").parse::<Uri>().is_ok_and(|uri| uri == head.uri);
    let period = skep_os::clock::monotonic().as_secs() / NONCE_PERIOD_SECONDS;
    let nonces = [period + 1, period].map(|period| password::fingerprint(&period.to_string()));
    if is_right && nonces.iter().any(|nonce| nonce == field("nonce")) {
        return admit(users, field("username").to_owned(), head);
    }
    // With `stale`, a client whose nonce is old or from another host tries again without asking the user.
    refuse(&format!(
        "Digest realm={:?}, nonce={:?}, algorithm=MD5, qop=\"auth\", stale={is_right}",
        users.realm, nonces[0]
    ))
}
