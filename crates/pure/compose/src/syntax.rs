//! Parsers for Compose's short syntax of ports, mounts and command lines. Their errors never quote the text, which may
//! hold a secret.

pub(crate) mod port;
pub(crate) mod volume;
pub(crate) mod words;
