//! The authenticated user of a request to the Kubernetes API, with its name, groups and role.

use skep_model::admin::access::Role;

pub(super) const AUTHENTICATED: &str = "system:authenticated";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum User {
    /// The holder of one of skep's tokens, with that token's name.
    Person { name: String, role: Role },
    /// A service account. It has only the rights that are bound to it.
    Account { namespace: String, name: String },
    /// Somebody whom an admin acts as. Only the name of one of skep's tokens has a role.
    Impersonated { name: String, groups: Vec<String>, role: Option<Role> },
}

impl User {
    /// The name in bindings and in errors.
    pub fn name(&self) -> String {
        match self {
            Self::Person { name, .. } | Self::Impersonated { name, .. } => name.clone(),
            Self::Account { namespace, name } => format!("system:serviceaccount:{namespace}:{name}"),
        }
    }

    pub fn groups(&self) -> Vec<String> {
        let mut groups = match self {
            Self::Person { .. } => Vec::new(),
            Self::Impersonated { groups, .. } => return groups.clone(),
            Self::Account { namespace, .. } => {
                vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")]
            }
        };
        groups.push(AUTHENTICATED.to_owned());
        groups
    }

    /// Its role in skep, without the rights from bindings. That of an account allows no write.
    pub(crate) fn role(&self) -> Role {
        self.role_of_token().cloned().unwrap_or(Role::ReadOnly)
    }

    /// Returns `None` for a user whose rights all come from bindings.
    pub fn role_of_token(&self) -> Option<&Role> {
        match self {
            Self::Person { role, .. } => Some(role),
            Self::Account { .. } => None,
            Self::Impersonated { role, .. } => role.as_ref(),
        }
    }
}
