//! Sessions of the dashboard. They are signed, so they are valid on every manager, and a user can sign in while the
//! swarm has no leader.
//!
//! A session has two halves, a cookie and a CSRF token, and every request needs both. Scripts cannot read the cookie.
//! Other sites cannot read the CSRF token. Services on other ports of the same host do receive the cookie, but they
//! cannot read the CSRF token either.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};
use skep_model::Timestamp;
use skep_model::admin::access::{Account, EndedSession, OpenSession, Role, SessionKey};
use skep_model::admin::settings::{
    DASHBOARD_SESSION, OIDC_CLAIM, OIDC_CLIENT_ID, OIDC_EMAIL_DOMAINS, OIDC_ISSUER, OIDC_ROLES,
};
use skep_model::resource::ONLY;
use skep_store::View;

use super::token;

pub(super) const COOKIE: &str = "__Host-skep";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Session {
    /// The digest of the CSRF token.
    pub(crate) id: String,
    pub(crate) user: String,
    /// After single sign-on. An account's role is looked up for each request.
    pub(crate) oidc_role: Option<Role>,
    pub(crate) ends: Timestamp,
}

impl Session {
    /// Also returns the header that sets the cookie, and the CSRF token.
    pub(crate) fn begin(
        view: &View,
        user: &str,
        oidc_role: Option<Role>,
        now: Timestamp,
    ) -> Option<(Self, String, String)> {
        let (csrf, length) = (token::random(), view.settings().duration(DASHBOARD_SESSION));
        let session = Self { id: token::digest(&csrf), user: user.to_owned(), oidc_role, ends: now.plus(length) };
        let text = BASE64.encode(serde_json::to_vec(&session).ok()?);
        let signature = BASE64.encode(hmac::sign(&session.key_and_role(view)?.0, text.as_bytes()));
        let attributes = format!("Path=/; Max-Age={}; Secure; HttpOnly; SameSite=Strict", length.as_secs());
        Some((session, format!("{COOKIE}={text}.{signature}; {attributes}"), csrf))
    }

    pub(super) fn verify(view: &View, cookie: &str, csrf: &str, now: Timestamp) -> Option<(Self, Role)> {
        let (text, signature) = cookie.split_once('.')?;
        let session: Self = serde_json::from_slice(&BASE64.decode(text).ok()?).ok()?;
        let (key, role) = session.key_and_role(view)?;
        hmac::verify(&key, text.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
        let is_open = now < session.ends && view.get::<EndedSession>(&session.id).is_none();
        (is_open && session.id == token::digest(csrf)).then_some((session, role))
    }

    /// Whether a listed session is still valid.
    pub(crate) fn is_open(view: &View, id: &str, open: &OpenSession, now: Timestamp) -> bool {
        let session =
            Self { id: id.to_owned(), user: open.user.clone(), oidc_role: open.oidc_role.clone(), ends: open.ends };
        now < open.ends
            && view.get::<EndedSession>(id).is_none()
            && session.key_digest(view).as_ref() == Some(&open.key_digest)
    }

    pub(crate) fn key_digest(&self, view: &View) -> Option<String> {
        Some(BASE64.encode(hmac::sign(&self.key_and_role(view)?.0, b"")))
    }

    /// The key depends on both factors, or on the settings of single sign-on, so that changing them ends the session.
    fn key_and_role(&self, view: &View) -> Option<(hmac::Key, Role)> {
        let (basis, role) = match &self.oidc_role {
            None => {
                let account = view.get::<Account>(&self.user)?.spec;
                if view.settings().misses_second_factor(account) {
                    return None;
                }
                let factor = account.second_factor.as_ref().map_or("", |factor| &factor.key);
                let signed_out = account.signed_out_at.map_or_else(String::new, |at| at.0.to_string());
                (format!("{}{factor}{signed_out}", account.password_hash), account.role.clone())
            }
            Some(role) => {
                let settings = view.settings();
                let basis =
                    [OIDC_ISSUER, OIDC_CLIENT_ID, OIDC_CLAIM, OIDC_ROLES].map(|key| settings.text(key)).join("\n");
                // Without trusted domains the key is that of older releases, whose sessions stay valid.
                (basis + settings.text(OIDC_EMAIL_DOMAINS), role.clone())
            }
        };
        let SessionKey(swarm_key) = view.get::<SessionKey>(ONLY)?.spec;
        Some((hmac::Key::new(hmac::HMAC_SHA256, format!("{swarm_key}{basis}").as_bytes()), role))
    }
}

#[cfg(test)]
mod tests {
    use skep_model::resource::Resource;
    use skep_store::{Batch, Change, Store};

    use super::*;

    #[test]
    fn a_session_needs_both_halves_unchanged_and_ends() {
        let mut store = Store::new();
        let key = store.read().put(Resource::new(ONLY, SessionKey(token::random())));
        store.apply(1, 1, &Batch::new(Timestamp::ZERO, vec![Change::Migrate, key])).unwrap();
        let (_, header, csrf) = Session::begin(store.read(), "ada", Some(Role::ReadOnly), Timestamp::ZERO).unwrap();
        let cookie = header.split(['=', ';']).nth(1).unwrap();
        let verify = |cookie: &str, csrf: &str, hour: i64| {
            Session::verify(store.read(), cookie, csrf, Timestamp::from_secs(hour * 3600))
        };
        let (session, _) = verify(cookie, &csrf, 11).unwrap();
        assert!(verify(cookie, &csrf, 12).is_none() && verify(cookie, &session.id, 0).is_none());
        let forged = BASE64.encode(serde_json::to_vec(&Session { oidc_role: Some(Role::Admin), ..session }).unwrap());
        assert!(verify(&format!("{forged}.{}", cookie.split_once('.').unwrap().1), &csrf, 0).is_none());
    }
}
