//! JSON bodies of the requests below `/skep/volumes`, such as moving a volume or making one of its copies the live
//! copy. These requests name a node by its hostname or id.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
pub struct MoveRequest {
    /// The new home.
    pub node: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
pub struct CopyRequest {
    /// The node that has the copy. A promotion without it takes the standby.
    #[serde(default)]
    pub node: String,
    /// Key of a copy that is set aside. Without it, a promotion takes the node's standby, its volume or else its newest
    /// copy, and discarding takes all copies that the node has set aside.
    #[serde(default)]
    pub copy: String,
    /// Checks the request and describes its effect, but changes nothing.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct ForgetRequest {
    /// Checks the request and describes its effect, but changes nothing.
    pub dry_run: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct SetAsideRequest {
    /// Key of a copy that is set aside. Without it, an undo takes the newest, and a purge all.
    pub copy: Option<String>,
    /// Checks the request and describes its effect, but changes nothing.
    pub dry_run: bool,
}

/// The answer to a request that changes a volume's home, copies or backups.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Effect {
    /// Id of the node in the request, if it has one.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Sentences on the data that is used from now on, and on the data that is given up.
    pub consequences: Vec<String>,
}
