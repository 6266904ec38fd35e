//! Roles, and the accounts and tokens that have them.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::error::{Invalid, invalid};
use crate::{Timestamp, validate};

/// Its text is `read-only`, `operator:STACK,STACK` or `admin`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Role {
    ReadOnly,
    /// Reads everything that `ReadOnly` does, and changes these stacks.
    Operator(BTreeSet<String>),
    Admin,
}

impl Role {
    pub fn may_change(&self, stack: &str) -> bool {
        match self {
            Self::Admin => true,
            Self::Operator(stacks) => stacks.contains(stack),
            Self::ReadOnly => false,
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
}

/// A program's access to the API.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Token {
    pub role: Role,
    /// SHA-256 of the token, in hex.
    pub digest: String,
    pub created_at: Timestamp,
    pub expires_at: Option<Timestamp>,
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
