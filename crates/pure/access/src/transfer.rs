//! The types for importing, copying and renaming a volume: the request, and the plan that says which node does the
//! work.

use std::time::Duration;

use skep_model::data::volume::Marker;
use skep_model::{Labels, NodeId};

#[derive(Clone, Debug)]
pub enum Transfer {
    /// The files come from the client.
    Import(Destination),
    Copy {
        from: String,
        to: Destination,
    },
    Rename {
        from: String,
        to: Destination,
    },
    /// A copy of the volume is set aside. Its tasks go on.
    KeepCopy {
        name: String,
    },
}

/// The volume that gets the files.
#[derive(Clone, Debug, Default)]
pub struct Destination {
    pub name: String,
    /// Hostname or id. If it is empty, the swarm chooses.
    pub node: String,
    pub labels: Labels,
    /// Consent to replace the data that it has.
    pub replaces: bool,
    /// A deploy brings the files. They replace those of an earlier deploy, if no service has mounted them.
    pub is_provisional: bool,
}

/// The work of the hosts: `node` stages the files as a copy of the volume `name`.
#[derive(Clone, Debug)]
pub struct TransferPlan {
    /// `None` for an import.
    pub source: Option<Reading>,
    pub name: String,
    pub node: NodeId,
    pub labels: Labels,
}

/// A volume to read at one moment.
#[derive(Clone, Debug)]
pub struct Reading {
    pub name: String,
    pub node: NodeId,
    /// `None` for a volume that no service has used.
    pub marker: Option<Marker>,
    /// Time for which its writers may be frozen.
    pub max_pause: Duration,
}
