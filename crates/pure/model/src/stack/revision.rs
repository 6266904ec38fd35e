//! A revision: everything that one deploy of a stack asked for. It never changes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::NetworkId;
use crate::network::NetworkSpec;
use crate::secret::SecretBytes;
use crate::service::ServiceSpec;

/// The resource is named by [`Revision::key`], and owned by its stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Revision {
    pub stack: String,
    /// Counted from 1.
    pub number: u64,
    pub origin: Origin,
    /// Name of the account or token, or `root` for the daemon's own socket.
    pub author: String,
    pub content: Content,
    pub source: Source,
    /// After a failure, also roll back a service whose new image has run on its volumes.
    pub takes_back_writers: bool,
}

impl Revision {
    /// The name of the resource. A stack's name has no `@`.
    pub fn key(stack: &str, number: u64) -> String {
        format!("{stack}@{number}")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    Files,
    Git {
        commit: String,
        subject: String,
    },
    Rollback {
        to: u64,
    },
    /// A new version of a secret or config.
    Rotation {
        name: String,
    },
    /// A newer image from a registry.
    ImageUpdate {
        image: String,
    },
    /// The services as a deploy found them, made by `docker stack deploy` or edited since the last revision. It is
    /// never the wanted revision; a failure of the next one returns to it.
    Found,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Content {
    /// By full name, such as `shop_web`.
    pub services: BTreeMap<String, StackService>,
    /// The stack's own networks. They exist before the revision does.
    pub networks: BTreeMap<NetworkId, NetworkSpec>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StackService {
    /// Admitted and resolved: the image is pinned, and networks, secrets and configs have their ids. The leader writes
    /// it if, and only if, it differs from the service's. So a job that must run again has a new `force_update`.
    pub spec: ServiceSpec,
    pub gates: Vec<Gate>,
    /// The image as the file names it. The pin in `spec` stays while this stays.
    pub declared_image: String,
    /// The replicas in the file. A count from `docker service scale` stays while this stays.
    pub declared_replicas: Option<u64>,
}

/// A dependency that must be met before a service's spec is written. It has no effect between deploys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gate {
    /// Full name of a service of the same revision.
    pub service: String,
    pub condition: Condition,
    /// New tasks of that service cause new tasks of this one.
    pub restarts: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Condition {
    Started,
    Healthy,
    Completed,
}

/// The input of a revision, so that it can be read and edited later.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Source {
    /// The Compose files by path, before variables are put in.
    pub files: BTreeMap<String, String>,
    pub profiles: Vec<String>,
    /// The rest of the input, such as `.env`, encoded by the crate `translate`. It is never shown.
    pub private: SecretBytes,
}

impl Content {
    /// Whether another service waits for this one to complete.
    pub fn is_migration(&self, name: &str) -> bool {
        let mut gates = self.services.values().flat_map(|service| &service.gates);
        gates.any(|gate| gate.service == name && gate.condition == Condition::Completed)
    }
}
