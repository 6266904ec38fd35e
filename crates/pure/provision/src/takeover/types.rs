//! The data types of `skep takeover`, which migrates a Docker Swarm to skep: the description of the Docker Swarm
//! (`Survey`), the migration's plan, and the record of its progress.
//!
//! The plan and the record are stored on the hosts. A `Whole` in them is stored as the JSON of Docker's API.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::docker::{
    Container, Image, Info, InitRequest, Network, Node, NodeSpec, Plugin, Role, Secret, SecretSpec, Service,
    ServiceSpec, Swarm, Task, Volume, VolumeRequest, Whole,
};
use crate::host::Remarks;

#[derive(Clone, Default)]
pub struct Survey {
    /// Null for a host outside a swarm.
    pub swarm: Whole<Swarm>,
    pub nodes: Vec<Node>,
    pub services: Vec<Service>,
    pub tasks: Vec<Task>,
    pub networks: Vec<Whole<Network>>,
    pub secrets: Vec<Secret>,
    pub configs: Vec<Secret>,
    /// The first is the manager that the user has named.
    pub hosts: Vec<HostSurvey>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostSurvey {
    pub destination: String,
    pub address: String,
    pub info: Whole<Info>,
    /// Inspections, also of tasks.
    pub containers: Vec<Whole<Container>>,
    pub volumes: Vec<Whole<Volume>>,
    pub images: Vec<Whole<Image>>,
    pub plugins: Vec<Whole<Plugin>>,
    /// The plain containers whose image or files are not whole in dockerd's data root, each with the reason.
    pub unreadable: BTreeMap<String, String>,
    /// See [`HostPlan::containerd_root`].
    pub containerd_root: Option<String>,
    /// The local volumes that have files, with their bytes on disk if those were asked for.
    pub filled: BTreeMap<String, u64>,
    pub skep_root: String,
    /// It includes the room of copies that an earlier attempt has made.
    pub free_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    /// The body of `POST /swarm/init`, without addresses.
    pub init: Whole<InitRequest>,
    pub is_locked: bool,
    pub hosts: Vec<HostPlan>,
    /// Names of the hosts that were lost on the way.
    pub left_out: Vec<String>,
    pub objects: Objects,
    /// The number of running tasks, by the service's name.
    pub running: BTreeMap<String, usize>,
    /// The specs with which dockerd starts the replicated services again, each where its data is.
    pub specs_for_return: Vec<Object<Whole<ServiceSpec>>>,
    /// Ids of the services that mount another's volume. They start later, so that they make no second copy of it.
    pub guests: BTreeSet<String>,
    /// The volume or folder that Docker has at each writable path, by service. Those of Compose have a stack's names.
    pub written: BTreeMap<String, BTreeMap<String, String>>,
    pub remarks: Remarks,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostPlan {
    pub destination: String,
    pub hostname: String,
    pub address: String,
    /// Empty outside a swarm.
    pub node_id: String,
    pub node_spec: Whole<NodeSpec>,
    pub docker_root: String,
    /// The folder of containerd's store, if dockerd has its images there and it is outside `docker_root`.
    pub containerd_root: Option<String>,
    pub volumes: Vec<VolumePlan>,
    /// The names of each image, by its id.
    pub images: BTreeMap<String, Vec<String>>,
    /// Names of the plain containers, oldest first, and of those that run.
    pub containers: Vec<String>,
    pub running: Vec<String>,
    /// The volume or folder at each writable path, by the plain container.
    pub written: BTreeMap<String, BTreeMap<String, String>>,
    /// The number of running tasks here, by the service's name.
    pub tasks: BTreeMap<String, usize>,
    /// The room that volumes and images need.
    pub bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumePlan {
    pub name: String,
    /// The volume of dockerd whose files it gets. `None` if they are on a device or a server.
    pub source: Option<String>,
    pub request: Whole<VolumeRequest>,
    /// Other hosts on which Docker may start its task after a return, since it cannot pin one slot.
    pub also_returns_to: BTreeSet<usize>,
    /// For an anonymous volume of Compose: the name that it has after a deploy of its project.
    pub successor: Option<String>,
}

/// A swarm's object: its id in Docker, and the request that creates it. That still has Docker's ids of other objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Object<R> {
    pub id: String,
    pub request: R,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Objects {
    pub networks: Vec<Object<Whole<Network>>>,
    pub secrets: Vec<Object<Whole<SecretSpec>>>,
    pub configs: Vec<Object<Whole<SecretSpec>>>,
    pub services: Vec<Object<Whole<ServiceSpec>>>,
}

/// An [`Object`] of any kind, with its name.
pub struct Creation<'a> {
    pub id: &'a str,
    pub name: &'a str,
    pub request: &'a Value,
}

impl Objects {
    /// Returns the word for each kind with its objects, in the order in which they are created.
    pub fn by_kind(&self) -> [(&'static str, Vec<Creation<'_>>); 4] {
        fn creations<T>(objects: &[Object<Whole<T>>], name: fn(&T) -> &str) -> Vec<Creation<'_>> {
            objects
                .iter()
                .map(|Object { id, request }| Creation { id, name: name(request), request: request.json() })
                .collect()
        }
        [
            ("network", creations(&self.networks, |network| &network.name)),
            ("secret", creations(&self.secrets, |secret| &secret.name)),
            ("config", creations(&self.configs, |config| &config.name)),
            ("service", creations(&self.services, |service| &service.name)),
        ]
    }
}

/// A folder with a volume's files on a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Place {
    Docker {
        root: String,
        volume: String,
    },
    /// A copy on its way to skep.
    Arriving(String),
    Skep(String),
    /// A copy on its way back.
    Returning {
        root: String,
        volume: String,
    },
}

/// A volume on its way back. The numbers are positions among the plan's hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    pub volume: String,
    pub from: usize,
    pub source: Place,
    pub to: usize,
}

/// The work that has begun. It is on every host's disk before any of it is done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Docker still serves, but moves no task.
    Pausing,
    /// dockerd stops, and the volumes get their last round.
    Stopping,
    /// The copies are whole. skep starts, and the hosts join.
    Joining,
    /// Containers start in skep. From here on it has the newer data.
    Starting,
    Done,
    Finished,
    /// skep stops, and these volumes are copied back.
    Returning(Vec<Transfer>),
    /// Those copies are whole, and replace dockerd's.
    PuttingBack(Vec<Transfer>),
    /// dockerd starts. From here on it has the newer data again.
    Resuming,
    Returned,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// It grows with each write. Among the hosts' records, the highest counts.
    pub serial: u64,
    pub stage: Stage,
    pub plan: Plan,
    /// The specs that skep had after the switch, by name, to tell later changes.
    pub specs: BTreeMap<String, Value>,
}

impl Stage {
    /// Whether a takeover is on its way to skep.
    pub fn is_switching(&self) -> bool {
        matches!(self, Self::Pausing | Self::Stopping | Self::Joining | Self::Starting)
    }

    /// Whether the services are down until a client goes on.
    pub fn is_outage(&self) -> bool {
        !matches!(self, Self::Pausing | Self::Done | Self::Finished | Self::Returned)
    }
}

impl HostPlan {
    pub fn is_manager(&self) -> bool {
        self.node_spec.role != Role::Worker
    }

    pub fn in_docker(&self, volume: &str) -> Place {
        Place::Docker { root: self.docker_root.clone(), volume: volume.to_owned() }
    }

    pub fn returning(&self, volume: &str) -> Place {
        Place::Returning { root: self.docker_root.clone(), volume: volume.to_owned() }
    }

    /// Returns the sentences that say how to get dockerd's room back, once its data is set aside. containerd's store is
    /// not moved: containerd still runs, and may serve other programs.
    pub fn how_to_free_room(&self) -> Vec<String> {
        let Self { hostname, docker_root, .. } = self;
        let mut sentences = vec![format!("To free the room on {hostname}, remove {docker_root}/set-aside-*")];
        sentences.extend(self.containerd_root.iter().map(|root| {
            format!(
                "Docker's images on {hostname} are in {root}. If nothing else uses containerd there, run `systemctl \
                 disable --now containerd`, and remove that folder too"
            )
        }));
        sentences
    }

    /// The folders to copy into skep.
    pub fn copies(&self) -> Vec<(Place, Place)> {
        self.volumes
            .iter()
            .filter_map(|volume| Some((self.in_docker(volume.source.as_ref()?), Place::Arriving(volume.name.clone()))))
            .collect()
    }
}
