//! The swarm's certificate authority (CA): the root CA that signs every node's certificate, the join tokens, and a
//! node's certificate files.
//!
//! A certificate has the node's id in CN, its role in OU and the cluster's id in O, as in swarmkit. This module must
//! not know about sockets.

mod certificate;
mod disk;
mod external;
mod files;
mod identity;
mod lock;
mod root;
mod rotation;
pub mod seal;
mod token;

pub use certificate::{Issuer, check_chain, issuer_of};
pub use disk::{write_durable, write_private};
pub use external::{external_signers, one_is_reachable, sign_elsewhere};
pub use files::CertificateFiles;
pub use identity::Identity;
pub use lock::{new_unlock_key, parse_unlock_key};
pub use root::{NodeKey, Signer, root_digest};
pub use rotation::RootRequest;
pub use rotation::{finish, first_root, next_root};
pub use token::{JoinToken, id_of_joiner, new_token, new_tokens, secret_digest};

#[cfg(test)]
mod tests;
