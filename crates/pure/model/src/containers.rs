//! Containers and what they are made from: their configuration, image references, registry logins, secrets, and the
//! project files that a deploy sends to the nodes.

pub mod container;
pub mod priority;
pub mod reference;
pub mod registry_login;
pub mod secret;
pub mod shipped;
pub mod user_namespace;
