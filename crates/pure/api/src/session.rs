//! `/skep/sign-in` and `/skep/session`.

use serde::{Deserialize, Serialize};
use skep_model::access::Role;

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
}

/// A new session. Its cookie is in the response's header.
#[derive(Serialize, Deserialize)]
pub struct SignedIn {
    /// Value of the header `X-Skep-CSRF`, which every request with the cookie needs.
    #[serde(rename = "CSRF")]
    pub csrf: String,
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
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PasswordChange {
    pub current: String,
    pub new: String,
}
