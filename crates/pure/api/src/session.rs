//! JSON bodies for signing in to the dashboard, and for its sessions: `/skep/sign-in` and `/skep/session`.

use serde::{Deserialize, Serialize};
use skep_model::admin::access::Role;

/// The ways to sign in besides a password.
#[derive(Serialize, Deserialize)]
pub struct SignInMethods {
    /// Single sign-on is set up.
    #[serde(rename = "OIDC")]
    pub oidc: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SignIn {
    pub name: String,
    pub password: String,
    /// A one-time code or a recovery code, if the account has a second factor.
    #[serde(default)]
    pub code: String,
    /// The key of an enrolment, to give the account a new second factor.
    #[serde(default)]
    pub new_key: String,
    /// A code of that key, which shows that the user's app has it.
    #[serde(default)]
    pub new_code: String,
}

/// A random key for an authenticator app. It has no effect until a sign-in brings it back.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Enrolment {
    /// In base32.
    pub key: String,
    /// The rows of a QR code with the key; `#` is a dark square.
    #[serde(rename = "QRCode")]
    pub qr_code: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SessionRow {
    #[serde(rename = "ID")]
    pub id: String,
    pub user: String,
    /// The address from which the user signed in.
    pub address: String,
    pub browser: String,
    /// RFC 3339.
    pub created_at: String,
    /// RFC 3339.
    pub expires_at: String,
    /// True for the session of this request.
    pub current: bool,
}

/// A new session. Its cookie is in the response's header.
#[derive(Serialize, Deserialize)]
pub struct SignedIn {
    /// Value of the header `X-Skep-CSRF`, which every request with the cookie needs.
    #[serde(rename = "CSRF")]
    pub csrf: String,
    /// The recovery codes of a new second factor. They are never shown again.
    #[serde(rename = "RecoveryCodes")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovery_codes: Vec<String>,
}

/// The start of a single sign-on. The page keeps `State` and `Verifier` until the provider sends the browser back.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OidcStart {
    /// The provider's page, which the browser must open.
    #[serde(rename = "URL")]
    pub url: String,
    pub state: String,
    pub verifier: String,
}

/// The end of a single sign-on.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Authorization {
    /// The provider's authorization code.
    pub code: String,
    pub verifier: String,
}

/// The sender of the request.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Identity {
    /// `account NAME`, `oidc NAME`, `token NAME`, `read-only socket` or `owner`.
    pub name: String,
    pub role: Role,
    /// The number of recovery codes that are left; absent without a second factor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_codes: Option<usize>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PasswordChange {
    pub current: String,
    pub new: String,
}
