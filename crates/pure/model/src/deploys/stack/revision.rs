//! A revision: everything that one deploy of a stack asked for. Its content never changes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::commit::SourceCommit;
use super::variables::{StackVariable, Variables};
use crate::NetworkId;
use crate::containers::secret::SecretBytes;
use crate::data::backup::{Loader, Restoration};
use crate::data::volume::database::{self, UpgradeNeed};
use crate::networking::network::NetworkSpec;
use crate::services::service::ServiceSpec;
use crate::services::storage::holds_data;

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
    #[serde(default, skip_serializing_if = "DataStep::is_usual")]
    pub data_step: DataStep,
    /// The revision must come up on a sealed copy of the stack before any service changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_tried: bool,
}

/// The work on a stack's data before a revision's services are written.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum DataStep {
    /// A backup of the protected volumes, if the revision can change their data.
    #[default]
    BackUp,
    Skip,
    /// The volumes return to these snapshots.
    Restore(BTreeMap<String, Restoration>),
    /// A backup as well, from which these volumes get the files of their database's new major version.
    Convert(BTreeMap<String, Conversion>),
}

/// The move of a database's data to another major version (ADR 0058).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Conversion {
    /// The service with its old image, which no client reaches. It makes the dump.
    pub offline: ServiceSpec,
    /// The new image, which loads it.
    pub loader: Loader,
    /// What the new image must be shown to have before the old server is closed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<UpgradeNeed>,
}

impl DataStep {
    /// The volumes whose data it replaces.
    pub fn replaced_volumes(&self) -> Vec<&String> {
        match self {
            Self::BackUp | Self::Skip => Vec::new(),
            Self::Restore(volumes) => volumes.keys().collect(),
            Self::Convert(volumes) => volumes.keys().collect(),
        }
    }

    /// The move of this service's data, if it has one.
    pub fn conversion_of(&self, service: &str) -> Option<&Conversion> {
        let Self::Convert(volumes) = self else { return None };
        volumes.values().find(|conversion| conversion.offline.name == service)
    }

    fn is_usual(&self) -> bool {
        *self == Self::BackUp
    }
}

impl Revision {
    /// The name of the resource. A stack's name has no `@`.
    pub fn key(stack: &str, number: u64) -> String {
        format!("{stack}@{number}")
    }

    /// Release 0.4.0 stored a commit only in the origin.
    pub fn commit(&self) -> Option<SourceCommit> {
        self.source.commit.clone().or_else(|| match &self.origin {
            Origin::Git { commit, subject } => {
                Some(SourceCommit { hash: commit.clone(), subject: subject.clone(), ..SourceCommit::default() })
            }
            _ => None,
        })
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
    /// A change of the stack's variables.
    Variables {
        names: Vec<String>,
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
    /// The file names no restart policy, so the service may be a one-shot that must not be repeated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_no_restart: bool,
    /// The labels of domains and schedules that were set by hand, each with its value in the file. They stay while
    /// that stays.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub declared_labels: BTreeMap<String, Option<String>>,
    /// The tasks' ports that the file publishes at `0.0.0.0` or `::`. These stay open, whatever they lead to.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub open_ports: BTreeSet<u16>,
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
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: Variables,
    /// The names in `variables` that wait for the next deploy, each with the value that the services still have.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub waiting: BTreeMap<String, Option<StackVariable>>,
    /// `None` for files from outside a repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<SourceCommit>,
    /// By the service's name in the Compose file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub builds: BTreeMap<String, BuildRecord>,
}

/// The inputs and the result of a service's build, by which another stack can take the image without building it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildRecord {
    /// Digest of the context, the Dockerfile, the arguments, the secrets, the target and the platform.
    pub inputs: String,
    /// Ids of the images, with commas between those of several architectures.
    pub images: String,
    /// The role of the deploy. Its client has computed `inputs`, so only the stacks of that role can rely on them.
    pub role: String,
    /// True if the images were taken from another stack.
    pub is_promoted: bool,
}

impl Source {
    /// The stored variables as the services have them.
    pub fn running_variables(&self) -> Variables {
        let mut running = self.variables.clone();
        running.retain(|name, _| !self.waiting.contains_key(name));
        running.extend(self.waiting.iter().filter_map(|(name, old)| Some((name.clone(), old.clone()?))));
        running
    }

    /// Sets the stored variables. Those that differ from `running` wait for the next deploy.
    pub fn set_variables(&mut self, stored: Variables, running: &Variables) {
        let names = super::variables::differences(running, &stored).into_iter().map(|(name, _)| name);
        self.waiting = names.map(|name| (name.to_owned(), running.get(name).cloned())).collect();
        self.variables = stored;
    }
}

impl Content {
    /// The first service that can change the form of the data: a migration that runs, or a new image of a writer or
    /// of a database's client. Many clients migrate by themselves, and any service of the stack may be one. `before`
    /// returns a service's spec before the deploy.
    pub fn data_changer<'a>(&self, before: impl Fn(&str) -> Option<&'a ServiceSpec>) -> Option<&str> {
        let gates = self.services.values().flat_map(|service| &service.gates);
        let migrations =
            BTreeSet::from_iter(gates.filter(|gate| gate.condition == Condition::Completed).map(|gate| &gate.service));
        let mut containers = self.services.values().flat_map(|service| service.spec.task.containers());
        let has_database = containers.any(|container| database::mounts(container).next().is_some());
        let changes_data = |name: &String, spec: &ServiceSpec| {
            let old = before(name);
            let had_image = |image: &str| old.is_some_and(|old| old.task.containers().any(|it| it.image == image));
            let mut new = spec.task.containers().filter(|container| !had_image(&container.image));
            (migrations.contains(name) && old != Some(spec))
                || new.any(|it| has_database || it.mounts.iter().any(|mount| !mount.read_only && holds_data(mount)))
        };
        self.services.iter().find(|(name, entry)| changes_data(name, &entry.spec)).map(|(name, _)| name.as_str())
    }

    /// Returns these services with all that they depend on, also through others.
    pub fn with_dependencies(&self, mut names: BTreeSet<String>) -> BTreeSet<String> {
        let mut pending = Vec::from_iter(names.iter().cloned());
        while let Some(name) = pending.pop() {
            let gates = self.services.get(&name).into_iter().flat_map(|entry| &entry.gates);
            pending.extend(gates.map(|gate| gate.service.clone()).filter(|other| names.insert(other.clone())));
        }
        names
    }

    /// Replaces networks that were removed and created again. `renewed` has each new network by the old id.
    pub fn replace_networks(&mut self, renewed: BTreeMap<NetworkId, (NetworkId, NetworkSpec)>) {
        for spec in self.services.values_mut().map(|entry| &mut entry.spec) {
            for attachment in spec.task.networks.iter_mut().chain(&mut spec.networks) {
                if let Some((_, (id, _))) = renewed.iter().find(|(old, _)| old.as_str() == attachment.target) {
                    attachment.target = id.to_string();
                }
            }
        }
        self.networks.retain(|id, _| !renewed.contains_key(id));
        self.networks.extend(renewed.into_values());
    }

    /// Returns a copy with the networks of `other` in place of its own of the same names. `skep down` removes a stack's
    /// networks, and the next deploy gives them new ids.
    #[must_use]
    pub fn with_networks_of(&self, other: &Self) -> Self {
        let renewed = self.networks.iter().filter_map(|(old_id, old)| {
            let (id, spec) = other.networks.iter().find(|(_, spec)| spec.name == old.name)?;
            Some((old_id.clone(), (id.clone(), spec.clone())))
        });
        let mut content = self.clone();
        content.replace_networks(renewed.collect());
        content
    }

    /// Whether another service waits for this one to complete.
    pub fn is_migration(&self, name: &str) -> bool {
        let mut gates = self.services.values().flat_map(|service| &service.gates);
        gates.any(|gate| gate.service == name && gate.condition == Condition::Completed)
    }
}
