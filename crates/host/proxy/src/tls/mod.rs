//! Certificates and TLS configurations.

pub mod acme;
pub mod authority;
pub(crate) mod client;
pub mod keys;
pub mod pem;
pub(crate) mod server;
pub mod signing;
