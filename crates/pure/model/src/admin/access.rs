//! Access control: the roles admin, operator (limited to certain stacks) and read-only, and the user accounts and
//! tokens that are given these roles.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::deploys::validate;
use crate::error::{Invalid, invalid};
use crate::{Labels, STACK_LABEL, Timestamp};

/// Its text is `read-only`, `operator:STACK,STACK` or `admin`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Role {
    ReadOnly,
    /// Sees what `ReadOnly` does, except the logs of other stacks, and changes these stacks.
    Operator(BTreeSet<String>),
    Admin,
}

impl Role {
    /// Whoever may change a stack also sees the values of its variables, and nobody else does.
    pub fn may_change(&self, stack: &str) -> bool {
        match self {
            Self::Admin => true,
            Self::Operator(stacks) => stacks.contains(stack),
            Self::ReadOnly => false,
        }
    }

    /// Same as [`Self::may_change`], for the stack of an object with these labels.
    pub fn is_in_charge_of(&self, labels: &Labels) -> bool {
        self.may_change(stack_in(labels))
    }

    /// `read-only` reads all logs, because log collectors have that role.
    pub fn may_read_logs(&self, stack: &str) -> bool {
        *self == Self::ReadOnly || self.may_change(stack)
    }

    pub fn may_read_logs_of(&self, labels: &Labels) -> bool {
        self.may_read_logs(stack_in(labels))
    }

    /// Returns the part of this role that `limit` has too, or `None` if that is no role.
    pub fn within(&self, limit: &Self) -> Option<Self> {
        match (self, limit) {
            (only, Self::Admin) | (Self::Admin, only) => Some(only.clone()),
            (Self::Operator(own), Self::Operator(allowed)) if !own.is_disjoint(allowed) => {
                Some(Self::Operator(own & allowed))
            }
            (Self::ReadOnly, Self::ReadOnly) => Some(Self::ReadOnly),
            _ => None,
        }
    }

    /// The role of somebody who has both.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        match (self, other) {
            (Self::Operator(own), Self::Operator(other)) => Self::Operator(&own | &other),
            (own, other) => own.max(other),
        }
    }
}

/// No operator has the empty stack.
fn stack_in(labels: &Labels) -> &str {
    labels.get(STACK_LABEL).map_or("", String::as_str)
}

impl FromStr for Role {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        match text.split_once(':') {
            None if text == "read-only" => Ok(Self::ReadOnly),
            None if text == "admin" => Ok(Self::Admin),
            Some(("operator", stacks)) if stacks.split(',').all(|stack| validate::blob_name(stack).is_ok()) => {
                Ok(Self::Operator(stacks.split(',').map(str::to_owned).collect()))
            }
            _ => invalid(format!("invalid role {text:?}: use read-only, operator:STACK[,STACK] or admin")),
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ReadOnly => f.write_str("read-only"),
            Self::Operator(stacks) => write!(f, "operator:{}", Vec::from_iter(stacks.clone()).join(",")),
            Self::Admin => f.write_str("admin"),
        }
    }
}

impl TryFrom<String> for Role {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        text.parse()
    }
}

impl From<Role> for String {
    fn from(role: Role) -> Self {
        role.to_string()
    }
}

/// A person who signs in with a password.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Account {
    pub role: Role,
    /// Argon2id, as a PHC string.
    pub password_hash: String,
    pub created_at: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<SecondFactor>,
    /// Time at which all its sessions were last ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_out_at: Option<Timestamp>,
}

/// One-time codes (RFC 6238), and recovery codes for a lost device.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecondFactor {
    /// The key that the user's app has, too, in base32.
    pub key: String,
    /// The period of the last code that was used. No code counts twice.
    pub last_step: u64,
    /// SHA-256 of each recovery code that is left, in hex.
    pub recovery_digests: BTreeSet<String>,
}

impl fmt::Debug for SecondFactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecondFactor")
    }
}

/// The record by which a session is listed. It is named after the session's id. A session is valid without it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    pub user: String,
    /// The role that single sign-on gave; `None` for an account.
    pub oidc_role: Option<Role>,
    pub address: String,
    /// The browser's `User-Agent`, up to 200 characters.
    pub browser: String,
    pub began: Timestamp,
    pub ends: Timestamp,
    /// Digest of the key that signed the session. With another key, as after a new password, it has ended.
    pub key_digest: String,
}

/// A program's access to the API.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Token {
    pub role: Role,
    /// SHA-256 of the token, in hex.
    pub digest: String,
    pub created_at: Timestamp,
    pub expires_at: Option<Timestamp>,
    /// Its owner: the account that it was made for, or else its maker, also if they used another token for it. It is
    /// `account ada`, `oidc …` or `root`, and empty if that is not known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub made_by: String,
    /// Its last use may be up to an hour later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_at: Option<Timestamp>,
}

impl Token {
    /// Returns the name of the account that it belongs to.
    pub fn account(&self) -> Option<&str> {
        self.made_by.strip_prefix("account ")
    }

    /// A token that has no known maker, and is unused.
    pub fn new(role: Role, digest: String, created_at: Timestamp, expires_at: Option<Timestamp>) -> Self {
        Self { role, digest, created_at, expires_at, made_by: String::new(), used_at: None }
    }
}

/// The swarm's key for signing session cookies. It is made with the first account.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct SessionKey(pub String);

/// A session whose user has signed out, with the time at which it would have ended. It is named after the session's id.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct EndedSession(pub Timestamp);

/// Checks the name of an account or token.
pub fn check_name(name: &str) -> Result<(), Invalid> {
    let is_allowed = |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '.' | '_' | '-' | '@');
    if name.len() <= 64 && name.starts_with(char::is_alphanumeric) && name.chars().all(is_allowed) {
        return Ok(());
    }
    invalid(format!("invalid name {name:?}: use up to 64 lower-case letters, digits and . _ - @"))
}

pub fn check_password(password: &str) -> Result<(), Invalid> {
    const MIN_LETTERS: usize = 10;
    if password.chars().count() < MIN_LETTERS {
        return invalid(format!("a password needs at least {MIN_LETTERS} characters"));
    }
    Ok(())
}

/// The last time that a person removed or replaced a credential. The leader then backs the swarm's state up, so that a
/// recovery does not bring the credential back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRevocation {
    pub at: crate::Timestamp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_are_parsed_and_joined() {
        let union = |a: &str, b: &str| a.parse::<Role>().unwrap().union(b.parse().unwrap()).to_string();
        assert_eq!(union("operator:b", "operator:c,a"), "operator:a,b,c");
        assert_eq!(union("operator:b", "read-only"), "operator:b");
        assert_eq!(union("operator:b", "admin"), "admin");
        for wrong in ["", "operator", "operator:", "operator:a,", "admin:a", "root"] {
            assert!(wrong.parse::<Role>().is_err(), "{wrong}");
        }
    }
}
