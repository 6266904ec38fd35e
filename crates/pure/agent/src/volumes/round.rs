//! The kinds of copy rounds, and the ways in which a round can fail (ADR 0028).
//!
//! A round is one pass over a volume's files. Rounds move a volume to another node, or update its spare copy on a
//! second host.

use skep_model::nodes::cluster::GOSSIP_PORT;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Round {
    /// The writers run, so the copy shows no single moment.
    Live,
    /// The writers are stopped or frozen, and the copy is exact afterwards.
    Last,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The connection failed, and a new one may work.
    Broken(String),
    /// The text is for the user.
    Final(String),
}

impl Failure {
    /// Returns the text for a user.
    pub fn into_text(self) -> String {
        match self {
            Self::Broken(cause) => format!(
                "cannot copy from the volume's home: {cause}; check that its daemon runs, and that this node reaches \
                 it on port {GOSSIP_PORT}/tcp"
            ),
            Self::Final(text) => text,
        }
    }
}
