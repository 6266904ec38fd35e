//! The concrete types, such as the node id and the log entry, with which this crate instantiates openraft. No other
//! crate sees them.

use std::fmt;

use bytes::Bytes;
use openraft::impls::leader_id_std;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use skep_store::Refused;

openraft::declare_raft_types!(
    /// Standard Raft: one leader per term, so that (term, index) identifies an entry.
    pub(crate) Types:
        D = Blob,
        R = Outcome,
        NodeId = u64,
        Node = openraft::BasicNode,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = crate::runtime::Runtime,
);

pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
/// Term of an entry, in openraft's type.
pub(crate) type EntryTerm = openraft::alias::CommittedLeaderIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = openraft::alias::SnapshotOf<Types, SnapshotData>;

/// Bytes encoded by the store: a batch in an entry, or a part of a snapshot. The proposer encodes a batch once, and
/// each manager decodes it once to apply it; log, network and cache share the same bytes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Blob(pub(crate) Bytes);

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // It may contain secrets, so only the size is shown.
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Octets;
        impl<'de> Visitor<'de> for Octets {
            type Value = Blob;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: serde::de::Error>(self, octets: &[u8]) -> Result<Blob, E> {
                Ok(Blob(Bytes::copy_from_slice(octets)))
            }
            fn visit_byte_buf<E: serde::de::Error>(self, octets: Vec<u8>) -> Result<Blob, E> {
                Ok(Blob(octets.into()))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, _: A) -> Result<Blob, A::Error> {
                Err(A::Error::custom("bytes expected, not a sequence"))
            }
        }
        deserializer.deserialize_byte_buf(Octets)
    }
}

/// Result of applying an entry. It never leaves the process: the serde impls only satisfy openraft's bounds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    #[serde(skip)]
    pub(crate) refused: Option<Refused>,
}

/// A whole store, as encoded by the store.
#[derive(Clone)]
pub(crate) struct SnapshotData(pub(crate) Bytes);

impl fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot of {} bytes", self.0.len())
    }
}
