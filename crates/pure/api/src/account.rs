//! JSON bodies of the routes for accounts, API tokens and the audit log: `/skep/accounts`, `/skep/tokens` and
//! `/skep/audit`.

use serde::{Deserialize, Serialize};
use skep_model::admin::access::Role;

/// A person who signs in with a password.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Account {
    pub name: String,
    pub role: Role,
    /// RFC 3339.
    pub created_at: String,
    /// The number of recovery codes that are left; absent without a second factor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_codes: Option<usize>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct NewAccount {
    /// Up to 64 lower-case letters, digits and `._-@`.
    pub name: String,
    pub role: Role,
    pub password: String,
}

/// A member that is absent or null stays as it is.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct AccountUpdate {
    pub role: Option<Role>,
    /// A new password ends the account's sessions.
    pub password: Option<String>,
}

/// A program's access to the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Token {
    pub name: String,
    pub role: Role,
    /// RFC 3339.
    pub created_at: String,
    /// RFC 3339; empty if the token never expires.
    pub expires_at: String,
    /// Its owner: `account NAME`, `oidc NAME` or `root`; empty for a token of release 0.3.0 or older.
    #[serde(default)]
    pub made_by: String,
    /// RFC 3339, exact to an hour; empty if no use is known.
    #[serde(default)]
    pub used_at: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct NewToken {
    /// Up to 64 lower-case letters, digits and `._-@`.
    pub name: String,
    pub role: Role,
    /// Zero for a token that never expires.
    #[serde(rename = "TTLSeconds", default)]
    pub ttl_seconds: u64,
    /// The account that the token ends with, and whose role limits it. By default it belongs to the caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CreatedToken {
    /// The value for `Authorization: Bearer`. It is never shown again.
    pub token: String,
}

/// A line of a manager's audit log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AuditLine {
    /// RFC 3339.
    pub at: String,
    /// The caller and its address.
    pub who: String,
    /// The action, such as `service.update`.
    pub what: String,
    /// Id of the changed object; empty if the action changed none of Docker's objects.
    pub id: String,
    /// Name of the object, or details of the action.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Index in the swarm's log, the same on every manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// The line in a sentence that begins with the caller.
    #[serde(default)]
    pub sentence: String,
    /// True for the line of a request whose changes have lines of their own, so that a list can omit it.
    #[serde(default)]
    pub repeats: bool,
}
