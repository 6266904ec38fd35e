//! The client of a request to the Kubernetes API.

use skep_model::access::Role;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum User {
    /// The holder of one of skep's tokens, with that token's name.
    Person { name: String, role: Role },
    /// A service account. It has only the rights that are bound to it.
    Account { namespace: String, name: String },
}

impl User {
    /// The name in bindings and in errors.
    pub fn name(&self) -> String {
        match self {
            Self::Person { name, .. } => name.clone(),
            Self::Account { namespace, name } => format!("system:serviceaccount:{namespace}:{name}"),
        }
    }

    pub fn groups(&self) -> Vec<String> {
        let mut groups = match self {
            Self::Person { .. } => Vec::new(),
            Self::Account { namespace, .. } => {
                vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")]
            }
        };
        groups.push("system:authenticated".to_owned());
        groups
    }

    /// Its role in skep, without the rights from bindings. That of an account allows no write.
    pub(crate) fn role(&self) -> Role {
        match self {
            Self::Person { role, .. } => role.clone(),
            Self::Account { .. } => Role::ReadOnly,
        }
    }
}
